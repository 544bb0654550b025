//! Serves one connection: the TLS handshake, and then HTTP/1.1 requests until the client leaves or stalls.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;

use api_model::error::PLAIN_HTTP;
use axum::body::Body;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tower::ServiceExt as _;

use super::activity::Activity;
use super::tracked::{TrackedBody, TrackedStream};
use super::{Server, ServerTls, owner};
use crate::api::auth::{Owner, Peer};
use crate::api::extract::BODY_BYTES_MAX;
use crate::metrics::table;

/// The first byte that a TLS client sends: the content type `handshake` (RFC 8446 section 5.1).
const TLS_HANDSHAKE: u8 = 22;
/// The maximum size of a connection's buffer, which must hold a request's line and headers.
const BUFFER_BYTES_MAX: usize = 128 * 1024;

pub(super) async fn serve(server: Server, stream: TcpStream, address: SocketAddr, activity: Activity) {
    let reason = tokio::select! {
        served = converse(&server, stream, address, &activity) => match served {
            Ok(()) => return,
            Err(error) => {
                tracing::debug!(listener = server.name, peer = %address, %error, "TLS handshake failed");
                "handshake"
            }
        },
        () = activity.stalled(server.limits.stall) => "timeout",
    };
    table::HTTP_CONNECTIONS_DROPPED.series([server.name, reason]).increment(1);
}

/// Serves the connection until it ends. Fails only if the TLS handshake fails.
async fn converse(
    server: &Server,
    stream: TcpStream,
    address: SocketAddr,
    activity: &Activity,
) -> io::Result<()> {
    // This fails only if the client has already left, which the first read reports too.
    let _ = stream.set_nodelay(true);
    let owner = match server.finds_owners {
        true => Some(match owner::find(&stream).await {
            Ok(user) => Owner::User(user),
            Err(error) => Owner::Unknown(error.to_string().into()),
        }),
        false => None,
    };
    let Some(tls) = &server.tls else {
        serve_requests(server, stream, Peer { address, tls: false, owner }, activity).await;
        return Ok(());
    };
    let secured = tokio::select! {
        secured = tokio::time::timeout(server.limits.handshake, handshake(tls, stream)) => secured??,
        () = server.stopped() => None,
    };
    if let Some(stream) = secured {
        serve_requests(server, stream, Peer { address, tls: true, owner }, activity).await;
    }
    Ok(())
}

/// Returns the encrypted stream, or `None` if the client left without sending anything, as a port check does.
async fn handshake(tls: &ServerTls, mut stream: TcpStream) -> io::Result<Option<TlsStream<TcpStream>>> {
    let mut first = [0];
    if stream.peek(&mut first).await? == 0 {
        return Ok(None);
    }
    if first != [TLS_HANDSHAKE] {
        stream.write_all(plain_http_response().as_bytes()).await?;
        close_after_client(stream).await;
        return Err(io::Error::other("the client does not use TLS"));
    }
    match tls.acceptor().accept(stream).into_fallible().await {
        Ok(stream) => Ok(Some(stream)),
        Err((error, stream)) => {
            close_after_client(stream).await;
            Err(error)
        }
    }
}

fn plain_http_response() -> String {
    let message = "this address serves HTTPS, but the request used plain HTTP; use https:// in the URL";
    let body = serde_json::json!({ "error_code": PLAIN_HTTP, "message": message }).to_string();
    format!(
        "HTTP/1.1 400 Bad Request\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\
         connection: close\r\n\r\n{body}",
        body.len()
    )
}

/// Discards input until the client closes the connection. Closing a socket with unread input resets the
/// connection, and the client then loses the reason for the refusal.
async fn close_after_client(mut stream: TcpStream) {
    if stream.shutdown().await.is_ok() {
        let mut input = stream.take(2 * BODY_BYTES_MAX as u64);
        let _ = tokio::io::copy(&mut input, &mut tokio::io::sink()).await;
    }
}

async fn serve_requests<S>(server: &Server, stream: S, peer: Peer, activity: &Activity)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let closing = async move {
        tokio::select! {
            () = server.stopped() => {}
            () = activity.retired() => {}
        }
    };
    let stream = TokioIo::new(TrackedStream { stream, activity: activity.clone() });
    let router = server.router.clone();
    let activity = activity.clone();
    let address = peer.address;
    let service = service_fn(move |request: Request<Incoming>| {
        let router = router.clone();
        let activity = activity.clone();
        let mut request = request.map(|body| Body::new(TrackedBody::request(body, activity.clone())));
        request.extensions_mut().insert(peer.clone());
        async move {
            let Ok(response) = router.oneshot(request).await;
            Ok::<_, Infallible>(response.map(|body| Body::new(TrackedBody::response(body, activity))))
        }
    });
    // `Activity` enforces all deadlines, including the one for headers.
    let connection = http1::Builder::new()
        .header_read_timeout(None)
        .max_buf_size(BUFFER_BYTES_MAX)
        .serve_connection(stream, service);
    let mut connection = pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = closing => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(listener = server.name, peer = %address, %error, "HTTP connection failed");
    }
}
