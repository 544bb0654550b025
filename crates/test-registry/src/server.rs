//! Serves a registry over HTTP/1.1 on loopback, with one thread for each connection and a hook for faults.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::thread;

use parking_lot::Mutex;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::Registry;

#[derive(Clone, Debug)]
pub struct Request {
    pub method: String,
    pub path_and_query: String,
    /// The names are in lower case.
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

#[derive(Clone, Debug)]
pub struct Response {
    pub status: u16,
    pub headers: Vec<(&'static str, String)>,
    pub body: String,
}

impl Response {
    pub fn new(status: u16, body: impl Into<String>) -> Response {
        Response { status, headers: Vec::new(), body: body.into() }
    }

    pub fn with_header(mut self, name: &'static str, value: &str) -> Response {
        self.headers.push((name, value.to_owned()));
        self
    }
}

type Backend = dyn Fn(&Request) -> Response + Send + Sync;
type Hook = dyn Fn(&Request, &dyn Fn() -> Response) -> Option<Response> + Send + Sync;

struct Shared {
    backend: Arc<Backend>,
    hook: Mutex<Option<Arc<Hook>>>,
    tls: Option<Arc<ServerConfig>>,
    connections: AtomicUsize,
    requests: AtomicUsize,
}

/// A listener on a free port. Dropping it closes the port, and open connections get no further response.
pub struct Server {
    shared: Arc<Shared>,
    /// This field is dropped after `shared`, so the listener's thread finds the server gone.
    listener: ListenerWaker,
}

struct ListenerWaker(SocketAddr);

impl Drop for ListenerWaker {
    fn drop(&mut self) {
        TcpStream::connect(self.0).ok();
    }
}

impl Server {
    pub fn start(registry: Registry) -> io::Result<Server> {
        let registry = Mutex::new(registry);
        Server::with_backend(move |request| {
            let (status, body) =
                registry.lock().handle(&request.method, &request.path_and_query, &request.body);
            Response::new(status, body)
        })
    }

    /// Starts a server whose responses come from `backend`, which may forward them from a real registry.
    pub fn with_backend(
        backend: impl Fn(&Request) -> Response + Send + Sync + 'static,
    ) -> io::Result<Server> {
        Server::listen(Arc::new(backend), None)
    }

    /// Serves the same registry on another port, which has its own hook and counters.
    pub fn another_port(&self, tls: Option<ServerConfig>) -> io::Result<Server> {
        Server::listen(self.shared.backend.clone(), tls.map(Arc::new))
    }

    fn listen(backend: Arc<Backend>, tls: Option<Arc<ServerConfig>>) -> io::Result<Server> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;
        let shared = Arc::new(Shared {
            backend,
            hook: Mutex::new(None),
            tls,
            connections: 0.into(),
            requests: 0.into(),
        });
        let server = Arc::downgrade(&shared);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let Some(shared) = server.upgrade() else { return };
                shared.connections.fetch_add(1, Ordering::SeqCst);
                let (server, tls) = (server.clone(), shared.tls.clone());
                thread::spawn(move || {
                    stream.set_nodelay(true)?;
                    let Some(tls) = tls else { return serve(stream, &server) };
                    serve(
                        StreamOwned::new(ServerConnection::new(tls).map_err(io::Error::other)?, stream),
                        &server,
                    )
                });
            }
        });
        Ok(Server { shared, listener: ListenerWaker(address) })
    }

    pub fn address(&self) -> SocketAddr {
        self.listener.0
    }

    pub fn url(&self) -> String {
        format!("{}://{}", if self.shared.tls.is_some() { "https" } else { "http" }, self.address())
    }

    /// Passes every later request to `hook`, with a function that lets the registry handle the request. The server
    /// sends the response that `hook` returns, or closes the connection if there is none.
    pub fn set_hook(
        &self,
        hook: impl Fn(&Request, &dyn Fn() -> Response) -> Option<Response> + Send + Sync + 'static,
    ) {
        *self.shared.hook.lock() = Some(Arc::new(hook));
    }

    pub fn clear_hook(&self) {
        *self.shared.hook.lock() = None;
    }

    /// Calls the registry directly. The request passes no hook and is not counted.
    pub fn call(&self, method: &str, path_and_query: &str, body: &[u8]) -> Response {
        (self.shared.backend)(&Request {
            method: method.to_owned(),
            path_and_query: path_and_query.to_owned(),
            headers: BTreeMap::new(),
            body: body.to_vec(),
        })
    }

    /// Returns the number of connections accepted so far.
    pub fn connections(&self) -> usize {
        self.shared.connections.load(Ordering::SeqCst)
    }

    /// Returns the number of requests received so far.
    pub fn requests(&self) -> usize {
        self.shared.requests.load(Ordering::SeqCst)
    }
}

fn serve(stream: impl Read + Write, server: &Weak<Shared>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let request = read_request(&mut stream)?;
        let Some(Response { status, headers, body }) = respond(&request, server) else { return Ok(()) };
        let mut text = format!("HTTP/1.1 {status} Status\r\nContent-Length: {}\r\n", body.len());
        text.extend(headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")));
        text.extend(["Content-Type: application/vnd.schemaregistry.v1+json\r\n\r\n", &body]);
        stream.get_mut().write_all(text.as_bytes())?;
        stream.get_mut().flush()?;
        if request.headers.get("connection").is_some_and(|value| value.eq_ignore_ascii_case("close")) {
            return Ok(());
        }
    }
}

fn respond(request: &Request, server: &Weak<Shared>) -> Option<Response> {
    let shared = server.upgrade()?;
    shared.requests.fetch_add(1, Ordering::SeqCst);
    let (backend, hook) = (shared.backend.clone(), shared.hook.lock().clone());
    // A hook that blocks must not keep a dropped server alive.
    drop(shared);
    let is_json = request.headers.get("content-type").is_some_and(|value| value.contains("json"));
    let handle = || {
        if is_json || request.body.is_empty() {
            return backend(request);
        }
        Response::new(415, r#"{"error_code":415,"message":"HTTP 415 Unsupported Media Type"}"#)
    };
    hook.map_or_else(|| Some(handle()), |hook| hook(request, &handle))
}

fn read_request(stream: &mut impl BufRead) -> io::Result<Request> {
    let mut lines = stream.by_ref().lines();
    let mut next_line = || lines.next().unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into()));
    let first = next_line()?;
    let [method, path_and_query, _] = first.split(' ').collect::<Vec<_>>()[..] else {
        return Err(io::ErrorKind::InvalidData.into());
    };
    let mut headers = BTreeMap::new();
    while let Some((name, value)) = next_line()?.split_once(':') {
        headers.insert(name.to_lowercase(), value.trim().to_owned());
    }
    let length = headers.get("content-length").map_or(Ok(0), |length| length.parse::<usize>());
    let mut body = vec![0; length.map_err(io::Error::other)?];
    stream.read_exact(&mut body)?;
    Ok(Request { method: method.to_owned(), path_and_query: path_and_query.to_owned(), headers, body })
}
