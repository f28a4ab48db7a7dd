//! The plain HTTP listener for scrapers and probes.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::serve::Listener;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

/// Further connections wait in the listen backlog.
const CONNECTIONS_MAX: usize = 32;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);
const HEAD_BYTES_MAX: usize = 16 << 10;

/// Serves one request per connection, forever.
pub async fn serve(listener: TcpListener, routes: Router) {
    boxed_server(listener, routes).await;
}

/// Boxed, so that hyper's server is compiled here and not in each crate that awaits [`serve`].
#[inline(never)]
fn boxed_server(listener: TcpListener, routes: Router) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(accept_loop(listener, routes))
}

async fn accept_loop(mut listener: TcpListener, routes: Router) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let mut http = http1::Builder::new();
    http.keep_alive(false).max_buf_size(HEAD_BYTES_MAX);
    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
        let (stream, _) = Listener::accept(&mut listener).await;
        let serving = http.serve_connection(TokioIo::new(stream), TowerToHyperService::new(routes.clone()));
        tokio::spawn(async move {
            let _ = tokio::time::timeout(CONNECTION_TIMEOUT, serving).await;
            drop(permit);
        });
    }
}
