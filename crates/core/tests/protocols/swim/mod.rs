//! SWIM: golden scripts, a small network, and hostile input.

mod addresses;
mod adversary;
mod datagram;
mod network;
mod scripts;
mod support;
