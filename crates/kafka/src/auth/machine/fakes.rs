//! A machine and HTTP endpoints that exist only in memory. No test that uses them opens a socket.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use runtime::stream::BoxedStream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::Machine;
use crate::auth::dial::{Dial, DialFuture};
use crate::auth::login_context::LoginContext;

/// The value of a variable or file that the allow-list denies.
pub(crate) const DENIED: &str = "<denied>";

/// The variables and files of a machine by name or path. The home directory is `/home/u`.
pub(crate) struct FakeMachine<'a>(pub &'a [(&'a str, &'a str)]);

impl Machine for FakeMachine<'_> {
    fn get(&self, variable: &str) -> Result<Option<String>, String> {
        match self.0.iter().find(|(name, _)| *name == variable) {
            Some((_, DENIED)) => Err("it is not in secrets_allow".to_owned()),
            found => Ok(found.map(|(_, value)| (*value).to_owned())),
        }
    }

    fn text(&self, file: &Path) -> Result<String, String> {
        self.get(&file.to_string_lossy())?.ok_or_else(|| "no such file".to_owned())
    }

    fn home(&self) -> Option<PathBuf> {
        Some("/home/u".into())
    }
}

/// Records every address and request, and answers each request with the next response of a script. Its clock
/// starts at 2023-11-14T22:13:20Z.
pub(crate) struct FakeEndpoints {
    responses: Mutex<VecDeque<(u16, String)>>,
    pub addresses: Mutex<Vec<String>>,
    pub requests: Arc<Mutex<Vec<String>>>,
    context: LoginContext,
    started: tokio::time::Instant,
}

impl FakeEndpoints {
    pub fn start(responses: &[(u16, &str)]) -> (Arc<Self>, Arc<dyn Dial>) {
        let endpoints = Arc::new(Self {
            responses: Mutex::new(responses.iter().map(|(status, body)| (*status, (*body).into())).collect()),
            addresses: Mutex::default(),
            requests: Arc::default(),
            context: LoginContext::default(),
            started: tokio::time::Instant::now(),
        });
        let dial: Arc<dyn Dial> = endpoints.clone();
        (endpoints, dial)
    }
}

impl Dial for FakeEndpoints {
    fn dial(&self, address: Arc<str>) -> DialFuture {
        self.addresses.lock().push(address.to_string());
        let (response, requests) = (self.responses.lock().pop_front(), self.requests.clone());
        Box::pin(async move {
            let (status, body) = response.ok_or_else(|| io::Error::other("connection refused"))?;
            let (client, mut server) = tokio::io::duplex(64 * 1024);
            tokio::spawn(async move {
                let mut request = String::new();
                while !is_complete(&request) {
                    request.push(server.read_u8().await.expect("a whole request").into());
                }
                requests.lock().push(request);
                let response = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
                server.write_all(response.as_bytes()).await.expect("a waiting client");
            });
            Ok(Box::new(client) as BoxedStream)
        })
    }

    fn login_context(&self) -> LoginContext {
        self.context.clone()
    }

    fn now(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_700_000_000) + self.started.elapsed()
    }
}

fn is_complete(request: &str) -> bool {
    let Some((head, body)) = request.split_once("\r\n\r\n") else { return false };
    let head = head.to_ascii_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    body.len() >= length.map_or(0, |length| length.parse::<usize>().expect("a number"))
}
