//! Tests the parsing of database URLs.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use sagamesh_testkit::{Nats, NatsOptions, Postgres, PostgresOptions};
use sqlx::postgres::PgSslMode;
use sqlx::{Connection, PgConnection};

use super::*;

const PEM: &str = "-----BEGIN%20CERTIFICATE-----";

fn read(text: &str, variables: &[(&str, &str)]) -> Result<DatabaseUrl, String> {
    let environment = |name: &str| variables.iter().find(|(set, _)| *set == name).map(|(_, value)| (*value).to_owned());
    DatabaseUrl::read(text, &environment).map_err(|unusable| unusable.to_string())
}

fn with(query: &str) -> Result<DatabaseUrl, String> {
    read(&format!("postgres://kim:hunter2@db/orders?{query}"), &[])
}

fn mode(url: &DatabaseUrl) -> String {
    format!("{:?}", url.connect_options("test").get_ssl_mode())
}

#[test]
fn an_address_is_read_as_libpq_reads_it() {
    for (text, place, password) in [
        ("postgres://kim:ab#cd@db:5433/orders", "db:5433/orders", "ab%23cd"),
        ("postgresql://kim:a%2Fb@c@[::1]:5433/my%20db", "[::1]:5433/my db", "a%2Fb%40c"),
        ("\u{feff}postgres://kim:x@db/orders\r\n", "db:5432/orders", "x"),
        ("postgres:///orders?host=db&port=6543&user=kim@corp&password=a+b", "db:6543/orders", "a%2Bb"),
        ("postgres://kim:x@%2Frun%2Fpg/orders", "/run/pg:5432/orders", "x"),
        ("postgres://kim:x@/orders?host=/cloudsql/shop:eu:main", "/cloudsql/shop:eu:main:5432/orders", "x"),
    ] {
        let url = read(text, &[("PGPORT", "5432")]).unwrap();
        assert_eq!(format!("{url:?}"), format!("postgres://***@{place}"));
        assert_eq!(url.options.clone().username("kim").to_url_lossy().password(), Some(password), "{text}");
    }
    let url = with("options=-c+search_path%3Dshop&options[jit]=off").unwrap();
    assert_eq!(url.options.get_options(), Some("-c search_path=shop -c jit=off"));
}

#[test]
fn no_parameter_gives_less_protection_than_it_does_with_libpq() {
    let with_ca = |mode: &str| format!("sslmode={mode}&sslrootcert={PEM}");
    for (query, expected, warning) in [
        ("", PgSslMode::Prefer, ""),
        ("sslmode=allow", PgSslMode::Prefer, ""),
        ("sslmode=disable", PgSslMode::Disable, ""),
        ("sslmode=require", PgSslMode::Require, ""),
        ("sslMode=require", PgSslMode::Require, ""),
        ("ssl=true", PgSslMode::Require, ""),
        ("requiressl=1", PgSslMode::Require, ""),
        ("sslmode=verify-full&ssl=true", PgSslMode::VerifyFull, ""),
        ("sslrootcert=system", PgSslMode::VerifyFull, ""),
        ("sslmode=require&host=/run/pg", PgSslMode::Disable, ""),
        (&with_ca("require"), PgSslMode::VerifyFull, "sslmode=require with a CA file is taken as sslmode=verify-full"),
        (&with_ca("verify-ca"), PgSslMode::VerifyFull, "sslmode=verify-ca is taken as sslmode=verify-full"),
        (&with_ca("prefer"), PgSslMode::Prefer, "sslrootcert has no effect"),
        ("sslmode=require&channel_binding=require", PgSslMode::VerifyFull, "channel_binding=require is not supported"),
        ("sslmode=require&pgbouncer=true", PgSslMode::Require, "pgbouncer is not a parameter of libpq"),
        ("connect_timeout=3&gssencmode=disable", PgSslMode::Prefer, "connect_timeout has no effect"),
    ] {
        let url = with(query).unwrap();
        assert_eq!(mode(&url), format!("{expected:?}"), "{query}");
        let warnings = url.warnings().concat();
        assert!(warnings.starts_with(warning) && warnings.is_empty() == warning.is_empty(), "{query}: {warnings}");
    }
}

#[test]
fn libpq_variables_apply_to_parameters_that_the_url_omits() {
    let address = "postgres://kim@db/orders";
    assert_eq!(mode(&read(address, &[("PGSSLMODE", "require")]).unwrap()), "Require");
    assert_eq!(mode(&read(&format!("{address}?sslmode=disable"), &[("PGSSLMODE", "require")]).unwrap()), "Disable");
    assert_eq!(mode(&read(address, &[("PGCHANNELBINDING", "require")]).unwrap()), "VerifyFull");
    assert!(read(address, &[("PGSSLMODE", "verify_full")]).unwrap_err().starts_with("PGSSLMODE: expected disable,"));
    assert!(read(address, &[("PGSSLCRL", "a.crl")]).unwrap_err().starts_with("PGSSLCRL: revocation lists"));

    let home = sagamesh_testkit::scratch::dir("home").unwrap();
    std::fs::create_dir(home.path().join(".postgresql")).unwrap();
    std::fs::write(home.path().join(".postgresql/root.crt"), "").unwrap();
    let variables = [("PGSSLMODE", "require"), ("HOME", home.path().to_str().unwrap())];
    assert_eq!(mode(&read(address, &variables).unwrap()), "VerifyFull");
}

#[test]
fn unsupported_parameters_are_rejected_by_name() {
    for (query, refusal) in [
        ("sslmode=no-verify", "sslmode: expected disable, allow,"),
        ("sslmode=disable&channel_binding=require", "channel_binding: `require` needs TLS"),
        ("require_auth=scram-sha-256", "require_auth: not supported"),
        ("gssencmode=require", "gssencmode: GSSAPI is not supported"),
        ("ssl_min_protocol_version=TLSv1.3", "ssl_min_protocol_version: TLS 1.2 and 1.3"),
        ("sslaccept=strict", "sslaccept: not a parameter of libpq"),
        ("target_session_attrs=standby", "target_session_attrs: a service writes"),
        ("host=a,b", "host: expected one host"),
        ("port=99999", "port: expected a number"),
        ("sslrootcert=/no/ca.crt", "sslrootcert=\"/no/ca.crt\": the file does not exist"),
        ("sslrootcert=/dev/null", "sslrootcert=\"/dev/null\": the file is not in the PEM format"),
        ("sslcert=/dev/null", "sslcert: sslcert and sslkey go together"),
    ] {
        let refused = with(query).unwrap_err();
        assert!(refused.starts_with(refusal), "{query}: {refused}");
    }
    assert!(read("postgres://kim@a:1,b:2/orders", &[]).unwrap_err().starts_with("expected one host"));
    assert!(read("postgres://kim:/x@db/orders", &[]).unwrap_err().contains("percent-encode"));
    assert!(read("host=db password=x", &[]).unwrap_err().ends_with("the form `host=.. user=..` is not read"));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, rng_seed: RngSeed::Fixed(24), ..ProptestConfig::default() })]

    /// A password that was not encoded spills into whatever part follows it.
    #[test]
    fn no_piece_of_a_password_is_ever_shown(
        pieces in prop::collection::vec(prop::sample::select(&["QZ", "4711", "/", "?", "#", "@", ":", "&", "=", ",", "%"][..]), 1..7),
        form in 0..3_usize,
    ) {
        let password = pieces.concat();
        let text = [
            format!("postgres://kim:{password}@db:5432/orders"),
            format!("postgres://kim:{password}@db/orders?sslmode=require"),
            format!("postgres://kim@db/orders?password={password}"),
        ];
        let shown = match read(&text[form], &[]) {
            Ok(url) => format!("{url:?} {:?} {}", url.warnings(), url.options.get_username()),
            Err(refusal) => refusal,
        };
        prop_assert!(!shown.contains("QZ") && !shown.contains("4711"), "{}: {shown}", text[form]);
    }
}

#[tokio::test]
async fn a_ca_file_is_used_in_every_verifying_mode_and_refused_with_a_byte_order_mark() {
    let postgres = Postgres::start(PostgresOptions::new().without_fsync().mutual_tls()).await.unwrap();
    postgres.create_role_database("orders", "orders").await.unwrap();
    let ours = postgres.tls_files().unwrap();
    let folder = sagamesh_testkit::scratch::dir("marked").unwrap();
    let saved = |mark: &str, path: &std::path::Path| {
        let copy = folder.path().join(path.file_name().unwrap());
        std::fs::write(&copy, format!("{mark}{}", std::fs::read_to_string(path).unwrap().replace('\n', "\r\n")))
            .unwrap();
        copy.display().to_string()
    };
    let refused = read(&format!("postgres://kim@db/orders?sslrootcert={}", saved("\u{feff}", &ours.authority)), &[]);
    assert!(refused.unwrap_err().contains("without a byte order mark"));
    let client = format!("sslcert={}&sslkey={}", saved("", &ours.certificate), saved("", &ours.key));
    let other = Nats::start(NatsOptions::new().mutual_tls()).await.unwrap();
    let foreign = other.tls_files().unwrap().authority.display().to_string();
    let address = postgres.url_for("orders", "orders");
    let address = address.split('?').next().unwrap();
    for mode in ["require", "verify-ca", "verify-full"] {
        for (authority, is_trusted) in [(saved("", &ours.authority), true), (foreign.clone(), false)] {
            let url = read(&format!("{address}?sslmode={mode}&sslrootcert={authority}&{client}"), &[]).unwrap();
            match PgConnection::connect_with(&url.connect_options("test")).await {
                Ok(_) => assert!(is_trusted, "{mode} takes a server that another authority signed"),
                Err(error) => assert!(!is_trusted && error.to_string().contains("certificate"), "{mode}: {error}"),
            }
        }
    }
}
