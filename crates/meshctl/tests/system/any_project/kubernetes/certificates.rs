//! Tests `secrets renew` on real servers, and the `doctor` warning about expiring certificates.

use std::fs;

use futures_util::StreamExt;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rig::{PATIENCE, run};
use sagamesh::clock::{Clock, System};
use sagamesh_testkit::{ChildProcess, Program, install, wait};
use serde_json::Value;
use time::{Duration, OffsetDateTime};

use crate::any_project::pods::{Desk, logged};

const CREATE: &str = "create keys --project travel --namespace default";
/// The TLS settings of the chart's servers.
const CONFIG: &str = r#"
listen: "127.0.0.1:-1"
http: "127.0.0.1:-1"
tls { cert_file: "DIR/nats-tls.crt", key_file: "DIR/nats-tls.key", timeout: 20 }
"#;
/// The certificate names the pods and not the loopback, so only the server that accepts a route verifies its peer.
const CLUSTER: &str = r#"
cluster {
  name: nats, listen: "127.0.0.1:-1", no_advertise: true, pool_size: -1
  tls { cert_file: "DIR/nats-routes.crt", key_file: "DIR/nats-routes.key", ca_file: "DIR/nats-routes.crt", insecure: true, timeout: 20 }
}
"#;

/// Writes the Secrets as they are now into a folder, as one pod would see them.
fn mount(desk: &Desk, folder: &str) {
    fs::create_dir_all(desk.path(folder)).unwrap();
    for secret in ["nats-tls", "nats-routes"] {
        for kind in ["crt", "key"] {
            fs::write(desk.path(&format!("{folder}/{secret}.{kind}")), desk.value(secret, &format!("tls.{kind}")))
                .unwrap();
        }
    }
    fs::write(desk.path(&format!("{folder}/ca.crt")), desk.value("trips-nats", "ca.crt")).unwrap();
}

struct Server {
    process: ChildProcess,
    reloads: usize,
}

impl Server {
    async fn start(desk: &Desk, folder: &str, more: &str, arguments: &[&str]) -> Self {
        let file = desk.path(&format!("{folder}/nats.conf"));
        fs::write(&file, format!("{CONFIG}{more}").replace("DIR", desk.path(folder).to_str().unwrap())).unwrap();
        let program = Program::new("nats", install::nats_server().await.unwrap().path).arg("--config").arg(file);
        let process = ChildProcess::spawn(program.args(arguments)).unwrap();
        logged(&process, "Server is ready", 1).await;
        Self { process, reloads: 0 }
    }

    async fn address(&self, of: &str) -> String {
        let prefix = format!("{of} on ");
        logged(&self.process, &prefix, 1).await.split(&prefix).nth(1).unwrap().lines().next().unwrap().to_owned()
    }

    async fn reload(&mut self) {
        self.process.hang_up();
        self.reloads += 1;
        logged(&self.process, "Reloaded server configuration", self.reloads).await;
    }

    /// Connects with the CA file of a folder.
    async fn connect(&self, desk: &Desk, folder: &str) -> Result<async_nats::Client, async_nats::ConnectError> {
        let options = async_nats::ConnectOptions::new().add_root_certificates(desk.path(&format!("{folder}/ca.crt")));
        options
            .connection_timeout(PATIENCE)
            .connect(format!("tls://{}", self.address("client connections").await))
            .await
    }

    /// Starts another server with the files of a folder, and a route to this one.
    async fn joined_by(&self, desk: &Desk, folder: &str) -> Self {
        let route = format!("tls://{}", self.address("route connections").await);
        Self::start(desk, folder, CLUSTER, &["--routes", &route]).await
    }

    /// Asserts that a server with a folder's files can join, and that a client with them can connect.
    async fn admits(&self, desk: &Desk, folder: &str) {
        let peer = self.joined_by(desk, folder).await;
        let client = self.connect(desk, folder).await.map_err(|error| format!("{folder}: {error}")).unwrap();
        let through_peer = peer.connect(desk, folder).await.unwrap();
        for client in [&client, &through_peer] {
            wait::until(folder, PATIENCE, || client.request("echo", "".into())).await.unwrap();
        }
    }
}

#[tokio::test]
async fn certificates_are_renewed_whichever_pod_sees_a_step_first() {
    let mut desk = Desk::new().await;
    desk.secrets(CREATE).await;
    mount(&desk, "first");
    mount(&desk, "server");
    let mut server = Server::start(&desk, "server", CLUSTER, &[]).await;
    let staying = server.connect(&desk, "server").await.unwrap();
    let mut requests = staying.subscribe("echo").await.unwrap();
    let replier = staying.clone();
    tokio::spawn(async move {
        while let Some(request) = requests.next().await {
            replier.publish(request.reply.unwrap(), "".into()).await.unwrap();
        }
    });
    let connection = staying.server_info().client_id;

    for (before, step) in [("first", "add"), ("add", "switch"), ("switch", "finish")] {
        let line = format!("renew keys {step}");
        assert!(desk.secrets(&line).await == desk.secrets(&line).await, "{step} can be repeated");
        mount(&desk, step);
        server.admits(&desk, step).await;
        mount(&desk, "server");
        server.reload().await;
        server.admits(&desk, before).await;
    }
    assert_eq!(staying.server_info().client_id, connection, "the client was never disconnected");

    assert!(server.connect(&desk, "first").await.unwrap_err().to_string().contains("certificate"));
    let _outdated = server.joined_by(&desk, "first").await;
    logged(&server.process, "certificate signed by unknown authority", 1).await;
    assert_eq!(desk.value("trips-nats", "ca.crt"), fs::read(desk.path("keys/ca.crt")).unwrap());
}

/// Writes a user-supplied CA and server certificate into `keys/next`, which expire after these numbers of days.
fn issue(desk: &Desk, name: &str, [authority_days, server_days]: [i64; 2]) -> OffsetDateTime {
    let now = System.now().as_offset();
    let mut authority = CertificateParams::default();
    authority.distinguished_name.push(DnType::CommonName, "our authority");
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.not_after = now + Duration::days(authority_days);
    let mut server = CertificateParams::new([name.to_owned(), "127.0.0.1".to_owned()]).unwrap();
    server.not_after = now + Duration::days(server_days);
    let signing = KeyPair::generate().unwrap();
    let key = KeyPair::generate().unwrap();
    let trusted = authority.self_signed(&signing).unwrap().pem();
    let signed = server.signed_by(&key, &Issuer::new(authority, signing)).unwrap().pem();
    fs::create_dir_all(desk.path("keys/next")).unwrap();
    for (file, pem) in [("ca.crt", trusted), ("server.crt", signed), ("server.key", key.serialize_pem())] {
        fs::write(desk.path(&format!("keys/next/{file}")), format!("\u{feff}{}", pem.trim_end())).unwrap();
    }
    now + Duration::days(authority_days.min(server_days))
}

#[tokio::test]
async fn doctor_warns_thirty_days_before_a_certificate_or_its_authority_expires() {
    let mut desk = Desk::new().await;
    desk.secrets(CREATE).await;
    mount(&desk, "server");
    let mut server = Server::start(&desk, "server", r#"jetstream { store_dir: "DIR" }"#, &[]).await;
    let url = server.address("client connections").await;
    for (days, state, detail) in [
        ([400, 29], "warning", "the server certificate expires on DATE"),
        ([29, 400], "warning", "the authority certificate expires on DATE"),
        ([400, 31], "ok", "valid until DATE or later: server, authority"),
    ] {
        let first = issue(&desk, "nats.default.svc", days);
        for step in ["add", "switch", "finish"] {
            desk.secrets(&format!("renew keys {step}")).await;
        }
        mount(&desk, "server");
        server.reload().await;
        let ran = run(desk.command(&format!("doctor --json --nats-url tls://{url} --nats-ca server/ca.crt"))).await;
        let found: Value = serde_json::from_str(&ran.out).unwrap_or_else(|_| panic!("{ran:?}"));
        let check = found["checks"].as_array().unwrap().iter().find(|check| check["name"] == "certificates").unwrap();
        assert_eq!(check["state"], state, "{check}");
        assert_eq!(check["detail"], detail.replace("DATE", &first.date().to_string()));
    }
}

#[tokio::test]
async fn a_renewal_that_would_cause_an_outage_is_refused_and_prints_no_object() {
    let mut desk = Desk::new().await;
    let before = desk.secrets(CREATE).await;
    let refused = async |desk: &Desk, line: &str, why: &str| {
        let ran = desk.expect(2, &format!("secrets {line}")).await;
        assert!(ran.out.is_empty() && ran.err.contains(why), "{line}: {ran:?}");
    };
    refused(&desk, "renew keys switch", "renew` is `add`").await;
    issue(&desk, "nats.other.svc", [400, 400]);
    refused(&desk, "renew keys add", "not valid for name").await;
    issue(&desk, "nats.default.svc", [400, -1]);
    refused(&desk, "renew keys add", "certificate expired").await;
    for (file, why) in [("server.key", "KeyMismatch"), ("ca.crt", "UnknownIssuer")] {
        issue(&desk, "nats.default.svc", [400, 400]);
        fs::copy(desk.path(&format!("keys/{file}")), desk.path(&format!("keys/next/{file}"))).unwrap();
        refused(&desk, "renew keys add", why).await;
    }
    assert!(desk.secrets("print keys").await == before, "refused files reach no Secret");

    fs::remove_dir_all(desk.path("keys/next")).unwrap();
    desk.secrets("renew keys add").await;
    refused(&desk, "renew keys finish", "renew` is `switch`").await;
    let switched = desk.secrets("renew keys switch").await;
    refused(&desk, "renew keys add", "renew` is `finish`").await;
    // As if `switch` had been killed before its last file.
    fs::rename(desk.path("keys/routes.key"), desk.path("keys/next/routes.key")).unwrap();
    refused(&desk, "print keys", "renew` is `switch`").await;
    assert!(desk.secrets("renew keys switch").await == switched);
}
