//! Asks the service's own program whether it can work.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, anyhow};
use futures_util::future::BoxFuture;
use protocol::status::{LibraryVersion, Versions};
use reqwest::header::{CONTENT_TYPE, HeaderMap};
use reqwest::{Client, StatusCode, Url};
use sagamesh::remote::{Condition, HealthCheck, PoolUse, ProgramHealth};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use uuid::Uuid;

use super::exposure::exposed_address;
use super::{EXCERPT_BYTES, Signer, address, below, connect, direct, read, signed};

/// The header with which a library reports its version.
const VERSION_HEADER: &str = "mesh-library";
/// The header with which it reports its pool, as `USED/MOST`.
const POOL_HEADER: &str = "mesh-pool";

/// The health of the program at this address. Each check tells a library the port for its [hints](crate::hints).
pub(crate) fn health_of(
    program: &Url,
    signer: Option<Signer>,
    has_library: bool,
    hint_port: Option<u16>,
) -> anyhow::Result<Arc<ProgramHealth>> {
    if !has_library {
        return Ok(Arc::new(ProgramHealth::new(OfServer { url: program.clone(), is_signed: signer.is_some() })));
    }
    // No connection attempt has a limit, since a program that hangs lets them wait once its backlog is full.
    let client = direct().pool_max_idle_per_host(0).build().context("cannot make an HTTP client")?;
    let body = hint_port.map_or_else(|| "{}".to_owned(), |port| format!(r#"{{"hint_port":{port}}}"#));
    let url = below(program, "/mesh/health/program")?;
    let version = Mutex::new(LibraryVersion::NoAnswer);
    Ok(Arc::new(ProgramHealth::new(OfLibrary { client, url, signer, body, version, pool: Mutex::default() })))
}

fn versions_with(library: LibraryVersion) -> Versions {
    Versions { sidecar: env!("CARGO_PKG_VERSION").to_owned(), library }
}

/// A program without a library may take any request for an event, so this check sends none. It ends a new connection, and waits
/// until the server has noticed that.
struct OfServer {
    url: Url,
    is_signed: bool,
}

impl OfServer {
    /// Without signatures, the program takes events from whoever reaches it. A library accepts only loopback then.
    fn exposure(&self) -> Option<String> {
        let port = self.url.port_or_known_default().filter(|_| !self.is_signed)?;
        let address = SocketAddr::new(exposed_address(port)?, port);
        Some(format!(
            "it listens on {address}, where other machines can post events to it: set MESH_WEBHOOK_SECRET for the sidecar and \
             verify the signatures in the program, or let it listen on 127.0.0.1 only"
        ))
    }
}

impl HealthCheck for OfServer {
    fn ask(&self) -> BoxFuture<'_, Condition> {
        Box::pin(async {
            let mut connection = match connect(&self.url).await {
                Ok(connection) => connection,
                Err(error) => return Condition::Down(format!("{error:#}")),
            };
            // A reset is an answer too.
            drop(connection.shutdown().await);
            drop(connection.read(&mut [0]).await);
            self.exposure().map_or(Condition::Answers, Condition::Unable)
        })
    }

    fn versions(&self) -> Option<Versions> {
        Some(versions_with(LibraryVersion::NoLibrary))
    }
}

struct OfLibrary {
    client: Client,
    url: Url,
    signer: Option<Signer>,
    body: String,
    version: Mutex<LibraryVersion>,
    pool: Mutex<Option<PoolUse>>,
}

fn pool_of(headers: &HeaderMap) -> Option<PoolUse> {
    let (used, most) = headers.get(POOL_HEADER)?.to_str().ok()?.split_once('/')?;
    Some(PoolUse { used: used.parse().ok()?, most: most.parse().ok().filter(|most| *most > 0)? })
}

impl HealthCheck for OfLibrary {
    fn ask(&self) -> BoxFuture<'_, Condition> {
        Box::pin(async {
            let request = self.client.post(self.url.clone()).header(CONTENT_TYPE, "application/vnd.mesh+json");
            let mut response = match signed(request, self.signer.as_ref(), Uuid::nil(), self.body.clone()).send().await
            {
                Ok(response) => response,
                Err(error) if error.is_connect() => {
                    let address = address(&self.url);
                    let error = anyhow!(error.without_url());
                    return Condition::Down(format!(
                        "the program does not listen on {address}: {}",
                        error.root_cause()
                    ));
                }
                Err(_) => return Condition::Answers,
            };
            let reported = response.headers().get(VERSION_HEADER).and_then(|version| version.to_str().ok());
            *self.version.lock().unwrap_or_else(PoisonError::into_inner) =
                reported.map_or(LibraryVersion::Unreported, |version| LibraryVersion::Reported(version.to_owned()));
            *self.pool.lock().unwrap_or_else(PoisonError::into_inner) = pool_of(response.headers());
            match response.status() {
                StatusCode::NO_CONTENT => Condition::Works,
                StatusCode::SERVICE_UNAVAILABLE => {
                    let reason = read(&mut response, EXCERPT_BYTES).await.unwrap_or_default();
                    let reason = String::from_utf8_lossy(&reason).replace(char::is_control, " ");
                    Condition::Unable(if reason.trim().is_empty() { "it answers 503".to_owned() } else { reason })
                }
                status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => Condition::Unable(format!(
                    "it answers the sidecar with {status}: give both the same MESH_WEBHOOK_SECRET, let the paths below /mesh/ \
                     pass the application's login, and check that no other program listens on {}",
                    address(&self.url)
                )),
                _ => Condition::Answers,
            }
        })
    }

    fn versions(&self) -> Option<Versions> {
        Some(versions_with(self.version.lock().unwrap_or_else(PoisonError::into_inner).clone()))
    }

    fn pool(&self) -> Option<PoolUse> {
        *self.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_program_without_a_library_gets_no_request_and_answers_by_closing_the_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let check = OfServer { url, is_signed: false };
        let mut asking = check.ask();
        let serving = async {
            let (mut connection, _) = listener.accept().await.unwrap();
            assert_eq!(connection.read_to_end(&mut Vec::new()).await.unwrap(), 0);
            connection
        };
        let connection = tokio::select! {
            condition = &mut asking => panic!("{condition:?} before the server has closed the connection"),
            connection = serving => connection,
        };
        assert_eq!((&mut asking).now_or_never(), None);
        drop(connection);
        assert_eq!(asking.await, Condition::Answers);
    }

    #[tokio::test]
    async fn a_library_that_refuses_the_signature_cannot_work() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let client = direct().build().unwrap();
        let version = Mutex::new(LibraryVersion::NoAnswer);
        let check = OfLibrary { client, url, signer: None, body: String::new(), version, pool: Mutex::default() };
        let refusing = async {
            let (mut connection, _) = listener.accept().await.unwrap();
            connection.read_u8().await.unwrap();
            connection.write_all(b"HTTP/1.1 401 Unauthorized\r\ncontent-length: 0\r\n\r\n").await.unwrap();
            connection
        };
        let (condition, _connection) = tokio::join!(check.ask(), refusing);
        assert!(matches!(&condition, Condition::Unable(why) if why.contains("401")), "{condition:?}");
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_program_without_a_library_that_listens_beyond_loopback_needs_signatures() {
        let listener = TcpListener::bind("0.0.0.0:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let ask = async |is_signed| {
            let check = OfServer { url: format!("http://127.0.0.1:{port}").parse().unwrap(), is_signed };
            tokio::join!(check.ask(), listener.accept().map(drop)).0
        };
        assert_eq!(ask(true).await, Condition::Answers);
        let unsigned = ask(false).await;
        assert!(matches!(&unsigned, Condition::Unable(why) if why.contains("set MESH_WEBHOOK_SECRET")), "{unsigned:?}");
    }
}
