//! Tests of Raft alone: golden scripts, sentences of the paper, and random histories.

mod cluster;
mod leadership_transfer;
mod lease;
mod paper;
mod print;
mod random;
mod reads;
mod scripts;
