//! Asks Linux for the owner of a TCP socket.

use std::net::SocketAddr;
use std::{fs, io};

use netlink_packet_core::{NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};
use netlink_packet_sock_diag::{AF_INET, AF_INET6, IPPROTO_TCP, SockDiagMessage};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

/// The description of one socket without extensions has about 150 bytes.
const RESPONSE_BYTES_MAX: usize = 4096;
/// The cookie that matches every socket.
const NO_COOKIE: [u8; 8] = [0xff; 8];
/// The default of `kernel.overflowuid`.
const OVERFLOW_USER: u32 = 65_534;

/// A socket as the kernel describes it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Socket {
    local: SocketAddr,
    remote: SocketAddr,
    user: u32,
    inode: u64,
}

impl Socket {
    /// Returns the owner if a process holds this socket as the client of that connection.
    ///
    /// A closed socket stays for a while without an inode, and the kernel reports it as root's. When it is gone, a
    /// query returns any listener on its port instead.
    pub(super) fn owner_as(self, client: SocketAddr, server: SocketAddr) -> Option<u32> {
        let is_client = plain(self.local) == plain(client) && plain(self.remote) == plain(server);
        (is_client && self.inode != 0).then_some(self.user)
    }
}

/// The two ends of a connection can see the same address as IPv4 and as mapped into IPv6.
fn plain(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

pub(super) fn user_of(client: SocketAddr, server: SocketAddr) -> io::Result<u32> {
    // The tables take longer with every socket of the machine, but some kernels and sandboxes have no `sock_diag`.
    let sockets = query(client, server).map(|socket| vec![socket]).or_else(|_| read_tables())?;
    let user = sockets.into_iter().find_map(|socket| socket.owner_as(client, server));
    let user =
        user.ok_or_else(|| io::Error::other("no process of this machine holds the client's socket"))?;
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let overflow = read("/proc/sys/kernel/overflowuid").trim().parse().unwrap_or(OVERFLOW_USER);
    if user == overflow && !maps_every_user(&read("/proc/self/uid_map")) {
        return Err(io::Error::other("the client's user may be outside the node's user namespace"));
    }
    Ok(user)
}

/// All users that a user namespace does not map appear in it as the overflow user, who could be the node's own.
pub(super) fn maps_every_user(uid_map: &str) -> bool {
    uid_map.split_whitespace().eq(["0", "0", "4294967295"])
}

/// Looks one socket up with `sock_diag`.
pub(super) fn query(client: SocketAddr, server: SocketAddr) -> io::Result<Socket> {
    let (client, server) = (plain(client), plain(server));
    let mut request = NetlinkMessage::from(SockDiagMessage::InetRequest(InetRequest {
        family: if client.is_ipv4() { AF_INET } else { AF_INET6 },
        protocol: IPPROTO_TCP,
        extensions: ExtensionFlags::empty(),
        states: StateFlags::all(),
        socket_id: SocketId {
            source_address: client.ip(),
            source_port: client.port(),
            destination_address: server.ip(),
            destination_port: server.port(),
            interface_id: 0,
            cookie: NO_COOKIE,
        },
    }));
    request.header.flags = NLM_F_REQUEST;
    request.finalize();
    let mut bytes = vec![0; request.buffer_len()];
    request.serialize(&mut bytes);

    let protocol = Some(netlink::SOCK_DIAG);
    let kernel =
        rustix::net::socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, protocol)?;
    rustix::net::send(&kernel, &bytes, SendFlags::empty())?;
    bytes.resize(RESPONSE_BYTES_MAX, 0);
    // The kernel has responded before `send` returns.
    let (length, _) = rustix::net::recv(&kernel, &mut bytes[..], RecvFlags::DONTWAIT)?;
    let response =
        NetlinkMessage::<SockDiagMessage>::deserialize(&bytes[..length]).map_err(io::Error::other)?;
    let NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(found)) = response.payload else {
        return Err(io::ErrorKind::NotFound.into());
    };
    let id = &found.header.socket_id;
    Ok(Socket {
        local: SocketAddr::new(id.source_address, id.source_port),
        remote: SocketAddr::new(id.destination_address, id.destination_port),
        user: found.header.uid,
        inode: found.header.inode.into(),
    })
}

/// Reads all TCP sockets from `/proc/net`.
pub(super) fn read_tables() -> io::Result<Vec<Socket>> {
    let mut entries = procfs::net::tcp().map_err(io::Error::other)?;
    // A kernel without IPv6 has no second table.
    entries.extend(procfs::net::tcp6().unwrap_or_default());
    let sockets = entries.into_iter().map(|entry| Socket {
        local: entry.local_address,
        remote: entry.remote_address,
        user: entry.uid,
        inode: entry.inode,
    });
    Ok(sockets.collect())
}
