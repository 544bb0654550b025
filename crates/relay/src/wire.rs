//! The messages between a relay and a node. Each is a big-endian `u16` length followed by JSON.
//!
//! Relays and nodes are upgraded separately, so a reader ignores unknown fields and unknown control messages.
//!
//! ```text
//! control  relay: Hello ──►  ◄── node: Greeting, then Command…   relay: Report…
//! data     relay: Hello ──►  ◄── node: Greeting, then the bytes of one Kafka connection both ways
//! ```

use std::io;
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;

/// The longest time for which either side sends nothing on a control connection.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// The number of control messages that may wait to be written.
pub const QUEUE_MAX: usize = 256;

/// The limit for text from the other side that is kept or shown.
const TEXT_CHARS_MAX: usize = 400;

/// The first message of every connection.
#[derive(Debug, Serialize, Deserialize)]
pub struct Hello {
    pub relay: Arc<str>,
    pub proof: String,
    /// A random id of the control connection. A data connection repeats the id of the one that requested it.
    pub session: u64,
    pub purpose: Purpose,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Purpose {
    Control {
        process: Process,
        /// The address that the relay dialled.
        dialled: Arc<str>,
    },
    Data {
        request: u64,
    },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Process {
    /// A random id, which is the same for all nodes.
    pub id: u64,
    pub host: String,
    pub version: String,
}

/// A node's response to a [`Hello`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Greeting {
    Welcome { proof: String, node: String },
    Refused { reason: String },
}

/// A control message from a node.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Command {
    /// Requests a data connection to a broker.
    Open { request: u64, address: Arc<str> },
    /// Lists the relay addresses of all members.
    Nodes { addresses: Vec<Arc<str>> },
    #[default]
    #[serde(other)]
    Heartbeat,
}

/// A control message from a relay.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Report {
    /// The relay will not open the requested connection.
    Failed { request: u64, reason: String },
    #[default]
    #[serde(other)]
    Heartbeat,
}

pub async fn send(stream: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> io::Result<()> {
    let body = serde_json::to_vec(message)?;
    let length = u16::try_from(body.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes()[..], &body].concat()).await?;
    stream.flush().await
}

/// Reads one message, and no byte beyond it.
pub async fn receive<T: DeserializeOwned>(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<T> {
    let read = async {
        let mut body = vec![0; usize::from(stream.read_u16().await?)];
        stream.read_exact(&mut body).await.map(|_| body)
    };
    let body = read.await.map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => io::Error::other("the other side closed the connection"),
        _ => error,
    })?;
    serde_json::from_slice(&body).map_err(|_| io::Error::other("the other side sent an invalid message"))
}

/// Writes the queued messages, and a heartbeat after each pause, until a write fails.
pub async fn send_queued<T: Serialize + Default>(
    mut stream: impl AsyncWrite + Unpin,
    mut queue: mpsc::Receiver<T>,
) -> io::Error {
    loop {
        let message = match tokio::time::timeout(HEARTBEAT_INTERVAL, queue.recv()).await {
            Ok(Some(message)) => message,
            Ok(None) => return io::Error::other("the connection is no longer used"),
            Err(_) => T::default(),
        };
        if let Err(error) = send(&mut stream, &message).await {
            return error;
        }
    }
}

/// Returns text from the other side in a form that is safe for logs and terminals.
pub fn bounded_ascii(text: &str) -> String {
    let text = phrases::shorten(text, phrases::Length::Chars(TEXT_CHARS_MAX), "");
    text.replace(|c: char| c != ' ' && !c.is_ascii_graphic(), "?")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_control_message_counts_as_a_heartbeat() {
        assert!(matches!(serde_json::from_str(r#"{"type":"newer","field":1}"#), Ok(Command::Heartbeat)));
        let open = r#"{"type":"open","request":18446744073709551615,"address":"a:1","newer":true}"#;
        assert!(matches!(serde_json::from_str(open), Ok(Command::Open { request: u64::MAX, .. })));
    }

    #[test]
    fn text_from_the_other_side_cannot_control_a_terminal() {
        assert_eq!(bounded_ascii("a\u{1b}[2J\nb\u{202e}"), "a?[2J?b?");
    }
}
