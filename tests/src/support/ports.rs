//! Allocates ports for the servers that a test starts. A lease is a locked file, so two test processes never
//! get the same port. The lease ends when its process exits.
//!
//! Ephemeral ports (port 0) are not used. A restarted broker needs its old port, and the kernel could
//! meanwhile give an ephemeral port to a client connection.

use std::fs::{self, File, TryLockError};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use anyhow::{Context, Result, bail};
use rand::RngExt;

/// The range is below Linux's default ephemeral range (32768-60999) and avoids well-known ports.
const PORT_FIRST: u16 = 20_000;
const PORT_LAST: u16 = 31_999;
/// Tests use only a small part of the range, so running out of attempts indicates a leak.
const ATTEMPTS_MAX: usize = 200;

/// A port that is reserved until this value is dropped.
#[derive(Debug)]
pub struct PortLease {
    port: u16,
    _lock: Option<File>,
}

impl PortLease {
    /// Leases a free port.
    pub fn take() -> Result<PortLease> {
        let [lease] = PortLease::take_consecutive()?;
        Ok(lease)
    }

    /// Leases `N` consecutive free ports.
    pub fn take_consecutive<const N: usize>() -> Result<[PortLease; N]> {
        let mut rng = rand::rng();
        for _ in 0..ATTEMPTS_MAX {
            let first = rng.random_range(PORT_FIRST..=PORT_LAST);
            let row = (first..).take(N).map_while(|port| PortLease::lease(port).transpose());
            if let Ok(row) = row.collect::<Result<Vec<_>>>()?.try_into() {
                return Ok(row);
            }
        }
        bail!("no free port found in {PORT_FIRST}-{PORT_LAST} after {ATTEMPTS_MAX} attempts")
    }

    /// Leases `port`, or returns `None` if it is in use.
    fn lease(port: u16) -> Result<Option<PortLease>> {
        let directory = std::env::temp_dir().join("lockstep-ports");
        fs::create_dir_all(&directory).with_context(|| format!("create {}", directory.display()))?;
        let path = directory.join(port.to_string());
        let file = File::create(&path).with_context(|| format!("create {}", path.display()))?;
        match file.try_lock() {
            Ok(()) if is_free(port) => Ok(Some(PortLease { port, _lock: Some(file) })),
            Ok(()) | Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error).with_context(|| format!("lock {}", path.display())),
        }
    }

    /// Uses a port that the user chose. No lock is taken, but the port must be free now.
    pub fn fixed(port: u16) -> Result<PortLease> {
        if !is_free(port) {
            bail!("port {port} on 127.0.0.1 is in use");
        }
        Ok(PortLease { port, _lock: None })
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    pub fn address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.port))
    }
}

fn is_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_leases_never_share_a_port() {
        let leases: Vec<PortLease> = (0..50).map(|_| PortLease::take().unwrap()).collect();
        let mut ports: Vec<u16> = leases.iter().map(PortLease::port).collect();
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), leases.len());
    }

    #[test]
    fn consecutive_ports_are_all_leased() {
        let row: [PortLease; 2] = PortLease::take_consecutive().unwrap();
        assert_eq!(row[1].port(), row[0].port() + 1);
        assert!(row.iter().all(|lease| PortLease::lease(lease.port()).unwrap().is_none()));
    }

    #[test]
    fn a_fixed_port_in_use_is_refused() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        assert!(PortLease::fixed(port).unwrap_err().to_string().contains("in use"));
    }
}
