//! A user's folder with a made-up release, and with the real clients, which know only registries on loopback.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use sagamesh_testkit::install::{self, HelmMajor};
use sagamesh_testkit::{ChildProcess, Program, wait};
use tokio::process::Command;

use crate::{VERSION, crates};

/// Installs the clients and servers that are packages, from the machine's own registries.
const INSTALL: &str = r#"
python3 -m venv python && python/bin/pip install --quiet twine==7.0.0 pypiserver==2.4.3
npm install --prefix node --silent --ignore-scripts verdaccio@6.10.4
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=registry -addext subjectAltName=IP:127.0.0.1 -keyout key.pem -out certificate.pem
mkdir wheels
"#;

/// Notes each upload in `uploads`, and runs the real client. It fails in the client's place if an argument matches a line of `broken`.
const CLIENT: &str = r#"#!/bin/sh
case "$1" in copy | push | publish | upload)
    if echo "$*" | grep --quiet --file "$HOME/broken"; then echo "the connection broke" >&2; exit 1; fi
    echo "${0##*/} $*" >>"$HOME/uploads"
esac
"#;

pub(crate) struct Desk {
    pub(crate) crates: Arc<crates::Registry>,
    variables: Vec<(&'static str, String)>,
    _servers: [ChildProcess; 3],
}

impl Desk {
    pub(crate) async fn start(home: &Path) -> Self {
        let node = install::node().await.unwrap();
        let path = format!("{}:{}", node.parent().unwrap().display(), std::env::var("PATH").unwrap());
        let mut set_up = Command::new("sh");
        set_up.args(["-ec", &format!("{INSTALL}{}", include_str!("release.sh"))]).current_dir(home);
        set_up.env("PUBLISH_SH", concat!(env!("CARGO_MANIFEST_DIR"), "/src/release/crates/publish.sh.in"));
        let output = set_up.env("V", VERSION).env("PATH", &path).output().await.unwrap();
        assert!(output.status.success(), "{output:?}");

        let [oci, npm, pypi] =
            [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap()).map(|it| it.local_addr().unwrap());
        let write = |name: &str, text: &str| {
            fs::create_dir_all(home.join(name).parent().unwrap()).unwrap();
            fs::write(home.join(name), text).unwrap();
        };
        let tls = "tls: {certificate: certificate.pem, key: key.pem}";
        write(
            "oci.yaml",
            &format!(
                "version: 0.1\nstorage: {{filesystem: {{rootdirectory: images}}}}\nhttp: {{addr: '{oci}', {tls}}}"
            ),
        );
        write("npm.yaml", "storage: packages\nuplinks: {}\npackages: {'**': {access: $all, publish: $all}}");
        write(".npmrc", &format!("registry=http://{npm}/\n//{npm}/:_authToken=any\nupdate-notifier=false"));
        write(".config/containers/policy.json", r#"{"default": [{"type": "insecureAcceptAnything"}]}"#);
        write("broken", "");
        write_clients(home, &node).await;

        let registry = install::image_registry().await.unwrap().command();
        let programs = [
            Program::new("oci", registry.get_program()).args(["serve", "oci.yaml"]),
            Program::new("npm", &node).args([
                "node/node_modules/.bin/verdaccio",
                "-c",
                "npm.yaml",
                "-l",
                &npm.to_string(),
            ]),
            Program::new("pypi", home.join("python/bin/pypi-server"))
                .args(["run", "-i", "127.0.0.1", "-a", ".", "-P", ".", "--disable-fallback", "wheels", "-p"])
                .arg(pypi.port().to_string()),
        ];
        let servers = programs.map(|program| ChildProcess::spawn(program.current_dir(home)).unwrap());
        for (server, address) in servers.iter().zip([oci, npm, pypi]) {
            let listens =
                wait::until(server.name(), Duration::from_mins(2), || tokio::net::TcpStream::connect(address));
            assert!(listens.await.is_ok(), "{}", server.log_tail(20));
        }

        let crates = crates::Registry::start(home.join("slept")).await;
        let variables = vec![
            ("HOME", home.display().to_string()),
            ("PATH", format!("{0}/bin:{0}/python/bin:{path}", home.display())),
            ("V", VERSION.to_owned()),
            ("XTASK", env!("CARGO_BIN_EXE_xtask").to_owned()),
            ("OCI", oci.to_string()),
            ("SSL_CERT_FILE", home.join("certificate.pem").display().to_string()),
            ("PIP_CONFIG_FILE", "/dev/null".to_owned()),
            ("PIP_INDEX_URL", format!("http://{pypi}/simple")),
            ("TWINE_REPOSITORY_URL", format!("http://{pypi}")),
            ("TWINE_USERNAME", "any".to_owned()),
            ("TWINE_PASSWORD", "any".to_owned()),
            ("CARGO_REGISTRY_DEFAULT", "small".to_owned()),
            ("CARGO_REGISTRIES_SMALL_INDEX", format!("sparse+{}/", crates.url)),
            ("CARGO_REGISTRIES_SMALL_TOKEN", "any".to_owned()),
            ("RUSTC", Path::new(env!("CARGO")).with_file_name("rustc").display().to_string()),
        ];
        Self { crates, variables, _servers: servers }
    }

    /// Runs a script in the user's folder, with none of the machine's settings. Returns its output, or else its errors.
    pub(crate) async fn run(&self, script: &str) -> Result<String, String> {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("cd\n{script}")]).env_clear().envs(self.variables.iter().cloned());
        let output = shell.output().await.unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).replace(VERSION, "V");
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }
}

async fn write_clients(home: &Path, node: &Path) {
    let skopeo = install::skopeo().await.unwrap().command();
    let libraries = skopeo.get_envs().find_map(|(_, folder)| folder).unwrap_or_default();
    let client = |program: &Path| format!("{CLIENT}LD_LIBRARY_PATH={libraries:?} exec {program:?} \"$@\"");
    let scripts = [
        ("skopeo", client(skopeo.get_program().as_ref())),
        ("helm", client(&install::helm(HelmMajor::Four).await.unwrap())),
        ("npm", client(&node.with_file_name("npm"))),
        ("twine", client(&home.join("python/bin/twine"))),
        ("cargo", client(env!("CARGO").as_ref())),
        ("sleep", "#!/bin/sh\necho $1 >>\"$HOME/slept\"".to_owned()),
    ];
    fs::create_dir(home.join("bin")).unwrap();
    for (name, script) in scripts {
        fs::write(home.join("bin").join(name), script).unwrap();
        fs::set_permissions(home.join("bin").join(name), fs::Permissions::from_mode(0o755)).unwrap();
    }
}
