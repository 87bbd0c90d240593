//! Delegation between real HTTP servers. The tests decide which node leads.

mod broken;
mod crowded;
mod grpc;
mod http2;
mod judged;
mod passed;
mod streamed;
mod web_sockets;
mod world;
