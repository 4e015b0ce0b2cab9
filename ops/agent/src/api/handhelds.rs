//! The TLS listener for handhelds on the store's LAN. It serves a web page, and two API routes that need a token of
//! scope `edit`.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use base64::Engine as _;
use hyper::body::Incoming;
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::NoClientAuth;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{DEFAULT_VERSIONS, ServerConfig};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_rustls::TlsAcceptor;
use twin_automation::store::{EditAuthor, TokenRefusal};
use twin_core::limits::EDIT_TOKEN_HASH_PREFIX;
use twin_gateway::TwinId;
use twin_gateway_content::HostLimit;
use twin_tls_client::{crypto_provider, server_config};

use super::edits;
use super::problem::{Problem, Response, empty, ok, response};
use super::routes::not_served;
use crate::agent::Agent;
use crate::cell_link::{other_gateway, sync_now};
use crate::limits::{
    HANDHELD_CONNECTION_TIMEOUT, HANDHELD_CONNECTIONS_MAX, HANDHELD_HEAD_BYTES_MAX, HANDHELD_HOST_CONNECTIONS_MAX,
    SYNC_WAIT, TICK,
};

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; base-uri 'none'; \
                      form-action 'none'; frame-ancestors 'none'";

/// The bound listener.
pub(crate) struct Handhelds {
    listener: TcpListener,
    acceptor: TlsAcceptor,
    pub(crate) address: SocketAddr,
    /// The hash of the certificate's public key, in the format of curl's `--pinnedpubkey`.
    pub(crate) pin: String,
}

impl Handhelds {
    /// Binds the address. The certificate and key are in `handhelds.pem`, which is created self-signed if it is
    /// missing.
    pub(crate) async fn bind(address: &str, state_dir: &Path) -> anyhow::Result<Self> {
        let file = state_dir.join("handhelds.pem");
        let (config, pin) = load_tls(&file)
            .with_context(|| format!("cannot load or create the TLS certificate for handhelds, {}", file.display()))?;
        let listener =
            TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address} for handhelds"))?;
        Ok(Self { address: listener.local_addr()?, listener, acceptor: TlsAcceptor::from(Arc::new(config)), pin })
    }

    /// Accepts and serves the handhelds' connections. Never returns.
    pub(crate) async fn serve(self, agent: Arc<Agent>) {
        let mut connections = JoinSet::new();
        let mut hosts = HostLimit::new(HANDHELD_HOST_CONNECTIONS_MAX);
        loop {
            while connections.try_join_next().is_some() {}
            if connections.len() == HANDHELD_CONNECTIONS_MAX {
                connections.join_next().await;
            }
            match self.listener.accept().await {
                Ok((stream, peer)) => {
                    let Some(permit) = hosts.admit(peer.ip()) else { continue };
                    let served = serve_one(Arc::clone(&agent), self.acceptor.clone(), stream);
                    connections.spawn(async move {
                        timeout(HANDHELD_CONNECTION_TIMEOUT, served).await.ok();
                        drop(permit);
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a handheld's connection");
                    sleep_until(Instant::now() + TICK).await;
                }
            }
        }
    }
}

fn load_tls(file: &Path) -> anyhow::Result<(ServerConfig, String)> {
    if !file.try_exists()? {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let certificate = rcgen::CertificateParams::new(vec!["twin-agent".to_owned()])?.self_signed(&key)?;
        twin_transports::private_file::write(file, format!("{}{}", certificate.pem(), key.serialize_pem()).as_bytes())?;
    }
    let pem = twin_small_file::read_small_file(file, crate::limits::PEM_BYTES_MAX)?;
    let chain = CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>()?;
    let public = twin_transports::auth::read_certificate(chain.first().context("the file contains no certificate")?)?;
    let own = CertifiedKey::from_der(chain, PrivateKeyDer::from_pem_slice(&pem)?, &crypto_provider())?;
    let config = server_config(DEFAULT_VERSIONS, Arc::new(NoClientAuth), Arc::new(SingleCertAndKey::from(own)))?;
    Ok((config, format!("sha256//{}", base64::engine::general_purpose::STANDARD.encode(public.sha256))))
}

/// Serves a single request and closes the connection, so that an idle browser holds no connection.
async fn serve_one(agent: Arc<Agent>, acceptor: TlsAcceptor, stream: TcpStream) {
    let Ok(stream) = acceptor.accept(stream).await else { return };
    let service = service_fn(move |request| {
        let agent = Arc::clone(&agent);
        // Spawned, so that a disconnect never cancels a save.
        let handled = tokio::spawn(async move { handle(&agent, request).await.unwrap_or_else(Problem::into_response) });
        async {
            let mut response = handled.await.unwrap_or_else(|_| empty(StatusCode::INTERNAL_SERVER_ERROR));
            let headers = response.headers_mut();
            headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
            headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
            headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
            Ok::<_, !>(response)
        }
    });
    let connection = http1::Builder::new()
        .header_read_timeout(None)
        .half_close(true)
        .keep_alive(false)
        .max_buf_size(HANDHELD_HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    drop(connection.await);
}

async fn handle(agent: &Arc<Agent>, request: Request<Incoming>) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    let file = |media_type, text: &'static str| Ok(response(StatusCode::OK, media_type, text));
    let segments: Vec<&str> = head.uri.path().split('/').skip(1).collect();
    match (head.method.as_str(), &segments[..]) {
        ("GET", [""]) => file("text/html; charset=utf-8", include_str!("handheld.html")),
        ("GET", ["handheld.css"]) => file("text/css", include_str!("handheld.css")),
        ("GET", ["handheld.js"]) => file("text/javascript", include_str!("handheld.js")),
        ("GET", ["v1", "twins", id]) => {
            authenticate(agent, &head.headers).await?;
            Ok(ok(&edits::local_twin(&agent.reader, &device(agent, id).await?, agent.gateway.session().is_some())?))
        }
        ("PATCH", ["v1", "twins", id, "desired"]) => {
            let author = authenticate(agent, &head.headers).await?;
            edits::patch(agent, &device(agent, id).await?, author, &head.headers, body).await
        }
        _ => Err(Problem::new(
            StatusCode::NOT_FOUND,
            "no-route",
            "this route is not available to handheld terminals, which can only read a twin and patch its desired properties",
        )),
    }
}

/// Parses the id of a twin that handhelds may see. The box's own twin is hidden, since it holds the drivers' maps.
///
/// For a device of another box, the error names that box if the cell is reachable.
async fn device(agent: &Agent, segment: &str) -> Result<TwinId, Problem> {
    let id = TwinId::new(&percent_decode_str(segment).decode_utf8_lossy()).map_err(Problem::bad_request)?;
    if id == agent.own_id {
        return Err(not_served(&id));
    }
    let is_here = agent.twins.lock().by_id.get(&id).is_some_and(|twin| !twin.is_withheld);
    if !is_here && let Some(name) = other_gateway(agent, &id).await {
        let detail = format!("device {id} is served by box {name}: use that box's address");
        return Err(Problem::new(StatusCode::NOT_FOUND, "other-box", detail));
    }
    Ok(id)
}

async fn authenticate(agent: &Agent, headers: &HeaderMap) -> Result<EditAuthor, Problem> {
    let refused = |refusal| match refusal {
        TokenRefusal::Invalid => {
            Problem::new(StatusCode::UNAUTHORIZED, "unauthorized", "the token is missing, unknown, expired or blocked")
        }
        TokenRefusal::OfflineTooLong => {
            let detail = "the gateway has been offline longer than the site's --offline-for: it refuses tokens until reconnected";
            Problem::new(StatusCode::UNAUTHORIZED, "offline-too-long", detail)
        }
    };

    let token = edits::header(headers, "authorization")?.and_then(|value| value.split_once(' '));
    let token = token.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")).map(|(_, token)| token.trim());
    let token = token.ok_or_else(|| refused(TokenRefusal::Invalid))?;

    let digest = ring::digest::digest(&ring::digest::SHA256, &[&[EDIT_TOKEN_HASH_PREFIX], token.as_bytes()].concat());
    let mut hash = [0; 32];
    hash.copy_from_slice(digest.as_ref());

    let admit = || agent.twins.lock().site.admit(&hash);
    // An unknown token may be new, so sync and check it again. Syncs are rate-limited, so that invalid tokens cannot
    // flood the node.
    let may_sync = || {
        agent.signals.syncing.try_lock().is_ok_and(|begun| (*begun).is_none_or(|begun| begun.elapsed() >= SYNC_WAIT))
    };
    if admit().is_err() && may_sync() {
        sync_now(agent, Vec::new()).await;
    }
    admit().map_err(refused)
}
