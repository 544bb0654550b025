//! The names and hosts of the Kafka clusters. Two clusters hold data, with one simulated host per broker. A
//! third never responds.

use std::fmt;

use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::StrBytes;
use tokio::io::AsyncReadExt as _;
use turmoil::net::TcpListener;

/// The port of every broker.
pub const BROKER_PORT: u16 = 9092;

/// The name, id and hosts under which a cluster is registered.
#[derive(Clone, Copy, Debug)]
pub struct ClusterSpec {
    pub name: &'static str,
    /// Lockstep takes an id of 22 base64 characters as a sign of Apache Kafka.
    pub id: &'static str,
    /// Its brokers' hosts; broker ids count from 1.
    pub hosts: &'static [&'static str],
}

/// The source of all links.
pub const SOURCE: ClusterSpec =
    ClusterSpec { name: "north", id: "north-cluster-id-0000A", hosts: &["north-1", "north-2", "north-3"] };
pub const DESTINATION: ClusterSpec =
    ClusterSpec { name: "south", id: "south-cluster-id-0000A", hosts: &["south-1", "south-2", "south-3"] };
/// The cluster that never responds.
pub const UNREACHABLE: ClusterSpec = ClusterSpec { name: "west", id: "west-cluster-id", hosts: &["west-1"] };

/// The id of a destination that does not pass for Apache Kafka.
pub const VENDOR_CLUSTER_ID: &str = "vendor.south";

pub const ALL: [ClusterSpec; 3] = [SOURCE, DESTINATION, UNREACHABLE];

/// Selects one of the two clusters that hold data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Source,
    Destination,
}

impl Side {
    pub const BOTH: [Side; 2] = [Side::Source, Side::Destination];

    pub fn other(self) -> Self {
        match self {
            Self::Source => Self::Destination,
            Self::Destination => Self::Source,
        }
    }

    pub fn spec(self) -> ClusterSpec {
        match self {
            Self::Source => SOURCE,
            Self::Destination => DESTINATION,
        }
    }

    pub fn host(self, broker: i32) -> &'static str {
        let place = usize::try_from(broker - 1).unwrap_or_default();
        self.spec().hosts[place]
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.spec().name)
    }
}

/// The way in which the unreachable cluster fails to respond.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnreachableMode {
    Refuses,
    HangsUp,
    Silent,
}

impl UnreachableMode {
    pub const ALL: [UnreachableMode; 3] =
        [UnreachableMode::Refuses, UnreachableMode::HangsUp, UnreachableMode::Silent];
}

impl fmt::Display for UnreachableMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Refuses => "refuses connections",
            Self::HangsUp => "closes connections at once",
            Self::Silent => "never responds",
        })
    }
}

/// The host of the cluster that never answers.
pub async fn serve_unreachable(mode: UnreachableMode) -> turmoil::Result {
    if mode == UnreachableMode::Refuses {
        return std::future::pending().await;
    }
    let listener = TcpListener::bind(("0.0.0.0", BROKER_PORT)).await?;
    loop {
        let (mut stream, _) = listener.accept().await?;
        if mode == UnreachableMode::Silent {
            tokio::spawn(async move {
                let mut requests = [0; 1024];
                while stream.read(&mut requests).await.is_ok_and(|bytes| bytes > 0) {}
            });
        }
    }
}

pub fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}
