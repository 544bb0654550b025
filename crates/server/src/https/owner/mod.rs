//! Finds the user who owns the client's socket of a connection within this machine.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(all(test, target_os = "linux"))]
mod tests;

use std::io;
#[cfg(not(target_os = "linux"))]
use std::net::SocketAddr;

use tokio::net::TcpStream;

#[cfg(target_os = "linux")]
use self::linux::user_of;

/// Returns the user id of the client's socket.
///
/// # Errors
/// Fails if the client has closed its socket or is on another machine, or if the system does not tell.
pub(super) async fn find(stream: &TcpStream) -> io::Result<u32> {
    let (client, server) = (stream.peer_addr()?, stream.local_addr()?);
    let user = tokio::task::spawn_blocking(move || user_of(client, server)).await??;
    // After a reset, the addresses could already belong to the next connection.
    stream.peer_addr()?;
    Ok(user)
}

#[cfg(not(target_os = "linux"))]
fn user_of(_client: SocketAddr, _server: SocketAddr) -> io::Result<u32> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "only Linux tells the owner of a socket"))
}
