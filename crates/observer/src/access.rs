//! Authenticates callers, assigns their roles, and checks `Host` and `Origin`. Does no I/O.

use std::net::IpAddr;

use axum::http::header::{AUTHORIZATION, HOST, ORIGIN};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, Method};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ipnet::IpNet;
use serde::Serialize;
use sha2::{Digest, Sha256};

use crate::config::Config;
use crate::error::Error;

const TOKEN_CHARS_MIN: usize = 16;
/// The characters of a user's name that are recorded with an operation.
const NAME_CHARS_MAX: usize = 64;
const NO_LOGIN: &str = "no authentication is configured: set --viewer-tokens, --operator-tokens or --proxy-user-header";
/// A proxy on this machine connects from loopback, and may replace the `Host`. These headers still show it.
const PROXY_HEADERS: [&str; 4] = ["forwarded", "x-forwarded-for", "x-forwarded-host", "x-real-ip"];

/// A caller's permissions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// May look, with personal fields masked.
    Viewer,
    /// May also see personal fields, redrive, discard, pause, and act on flows.
    Operator,
}

/// The authenticated sender of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Caller {
    /// The name that operations are recorded under.
    pub name: String,
    /// The caller's permissions.
    pub role: Role,
}

impl Caller {
    /// Whether they may change anything.
    pub fn is_operator(&self) -> bool {
        self.role == Role::Operator
    }

    pub(crate) fn require_operator(&self) -> Result<(), Error> {
        if !self.is_operator() {
            return Err(Error::Forbidden("this needs the role operator, and you are a viewer".to_owned()));
        }
        Ok(())
    }
}

/// The access rules of a configuration that is safe to serve.
#[derive(Debug, Clone)]
pub struct Access {
    /// Digests, so that the timing of a comparison reveals nothing about a token.
    tokens: Vec<([u8; 32], Role)>,
    proxy_user_header: Option<HeaderName>,
    trusted_proxies: Vec<IpNet>,
    operators: Vec<String>,
    /// Each name in lower case, with its port if it was given one.
    allowed_hosts: Vec<(String, Option<u16>)>,
}

impl Access {
    /// Checks the configuration.
    ///
    /// # Errors
    /// When it would allow unauthenticated access from another machine, or a token or a host name is invalid.
    pub fn new(config: &Config) -> Result<Self, String> {
        let access = &config.access;
        let mut tokens = Vec::new();
        for (flag, role, given) in [
            ("--viewer-tokens", Role::Viewer, &access.viewer_tokens),
            ("--operator-tokens", Role::Operator, &access.operator_tokens),
        ] {
            for token in given.iter().map(|token| token.trim()) {
                if token.len() < TOKEN_CHARS_MIN || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
                    return Err(format!("{flag}: a token needs at least {TOKEN_CHARS_MIN} visible ASCII characters"));
                }
                tokens.push((digest(token), role));
            }
        }
        let host = |name: &String| {
            host_of(name.trim()).ok_or_else(|| {
                format!("--allowed-hosts: {name:?} is not like observer.example.com or observer.example.com:8443")
            })
        };
        let rules = Self {
            tokens,
            proxy_user_header: access.proxy_user_header.clone(),
            trusted_proxies: access.trusted_proxies.clone(),
            operators: access.operators.iter().map(|name| name.trim().to_owned()).collect(),
            allowed_hosts: access.allowed_hosts.iter().map(host).collect::<Result<_, _>>()?,
        };
        if rules.authenticates() {
            return Ok(rules);
        }
        if !config.listen.ip().is_loopback() {
            let listen = config.listen;
            return Err(format!("{listen} can be reached from other machines, and {NO_LOGIN}, or listen on 127.0.0.1"));
        }
        if let Some((host, _)) = rules.allowed_hosts.iter().find(|(host, _)| !is_loopback(host)) {
            return Err(format!("--allowed-hosts: {host} can be reached from other machines, and {NO_LOGIN}"));
        }
        Ok(rules)
    }

    pub(crate) fn authenticates(&self) -> bool {
        !self.tokens.is_empty() || self.proxy_user_header.is_some()
    }

    /// Refuses an unknown `Host`, against DNS rebinding, and a cross-origin request, against CSRF.
    pub(crate) fn check_site(&self, method: &Method, headers: &HeaderMap) -> Result<(), Error> {
        let authority = text(headers, HOST.as_str()).unwrap_or_default();
        if !host_of(authority).is_some_and(|(host, _)| self.allows_host(&host)) {
            return Err(Error::Forbidden(format!("the Host {authority:?} is not among --allowed-hosts")));
        }
        let is_foreign = match headers.get(ORIGIN) {
            Some(origin) => !origin.to_str().is_ok_and(|origin| self.allows_origin(origin, authority)),
            None => !method.is_safe() && text(headers, "sec-fetch-site").is_some_and(|site| site != "same-origin"),
        };
        let refusal = "the request comes from another Origin; if that is the observer's own address, add its host and port to --allowed-hosts";
        if is_foreign { Err(Error::Forbidden(refusal.to_owned())) } else { Ok(()) }
    }

    /// A proxy may send another `Host` than the browser did. Other ports of a host may serve other people's pages, so a port
    /// has to be listed.
    fn allows_origin(&self, origin: &str, request_host: &str) -> bool {
        let Some((_, authority)) = origin.split_once("://") else { return false };
        let is_listed = |(host, port): (String, Option<u16>)| {
            self.allowed_hosts
                .iter()
                .any(|(name, allowed_port)| *name == host && (port.is_none() || *allowed_port == port))
        };
        authority.eq_ignore_ascii_case(request_host) || host_of(authority).is_some_and(is_listed)
    }

    fn allows_host(&self, host: &str) -> bool {
        is_loopback(host)
            || (address_of(host).is_some() && self.authenticates())
            || self.allowed_hosts.iter().any(|(allowed, _)| allowed == host)
    }

    pub(crate) fn identify(&self, peer: IpAddr, headers: &HeaderMap) -> Result<Caller, Error> {
        if !self.authenticates() {
            if PROXY_HEADERS.iter().any(|name| headers.contains_key(*name)) {
                return Err(Error::Forbidden(format!("the request comes through a proxy, and {NO_LOGIN}")));
            }
            return Ok(Caller { name: "local".to_owned(), role: Role::Operator });
        }
        self.by_proxy(peer, headers).or_else(|| self.by_token(headers)).ok_or(Error::Unauthenticated)
    }

    fn by_proxy(&self, peer: IpAddr, headers: &HeaderMap) -> Option<Caller> {
        let is_trusted = self.trusted_proxies.iter().any(|network| network.contains(&peer.to_canonical()));
        let header = self.proxy_user_header.as_ref().filter(|_| is_trusted)?;
        let name = text(headers, header.as_str()).filter(|name| !name.is_empty())?;
        let role = if self.operators.iter().any(|operator| operator == name) { Role::Operator } else { Role::Viewer };
        Some(Caller { name: name.chars().take(NAME_CHARS_MAX).collect(), role })
    }

    fn by_token(&self, headers: &HeaderMap) -> Option<Caller> {
        let (scheme, credentials) = text(headers, AUTHORIZATION.as_str())?.split_once(' ')?;
        let given = if scheme.eq_ignore_ascii_case("basic") {
            digest(String::from_utf8(STANDARD.decode(credentials.trim()).ok()?).ok()?.split_once(':')?.1)
        } else {
            scheme.eq_ignore_ascii_case("bearer").then(|| digest(credentials.trim()))?
        };
        // A token that is in both lists gets the lesser role.
        let role = self.tokens.iter().filter(|(token, _)| *token == given).map(|(_, role)| *role).min()?;
        // The user name of HTTP Basic is not verified, so operations are recorded under the token's digest.
        Some(Caller { name: format!("token {:02x}{:02x}{:02x}", given[0], given[1], given[2]), role })
    }
}

/// The value of a header that is there exactly once. A proxy that appends to a client's header must not let it through.
fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let mut values = headers.get_all(name).iter();
    str::from_utf8(values.next().filter(|_| values.next().is_none())?.as_bytes()).ok()
}

/// The host in lower case, and the port.
fn host_of(authority: &str) -> Option<(String, Option<u16>)> {
    let parsed: Authority = authority.parse().ok().filter(|_| !authority.contains('@'))?;
    // The parser treats a non-numeric port as absent.
    let is_whole = parsed.port_u16().is_some() || parsed.host() == authority;
    is_whole.then(|| (parsed.host().to_ascii_lowercase(), parsed.port_u16()))
}

fn address_of(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || address_of(host).is_some_and(|address| address.is_loopback())
}

fn digest(token: &str) -> [u8; 32] {
    Sha256::digest(token).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn behind_proxy() -> Access {
        let mut config = Config::new(([0, 0, 0, 0], 8080).into(), String::new());
        config.access.proxy_user_header = Some(HeaderName::from_static("x-user"));
        config.access.trusted_proxies = vec!["10.0.3.0/24".parse().unwrap()];
        config.access.operators = vec!["kim".to_owned()];
        config.access.allowed_hosts = vec!["Flows.example.com".to_owned()];
        Access::new(&config).unwrap()
    }

    fn headers(lines: &[(&str, &str)]) -> HeaderMap {
        lines.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn the_user_header_counts_only_once_and_from_the_proxy() {
        let role = |peer: &str, lines: &[(&str, &str)]| {
            behind_proxy().identify(peer.parse().unwrap(), &headers(lines)).ok().map(|caller| caller.role)
        };
        assert_eq!(role("10.0.3.7", &[("x-user", "kim")]), Some(Role::Operator));
        assert_eq!(role("::ffff:10.0.3.7", &[("x-user", "sam")]), Some(Role::Viewer));
        assert_eq!(role("10.0.4.7", &[("x-user", "kim")]), None);
        assert_eq!(role("10.0.3.7", &[("x-user", "kim"), ("x-user", "sam")]), None);
        assert_eq!(role("10.0.3.7", &[("x-user", "")]), None);
    }

    #[test]
    fn without_a_login_nothing_is_served_to_another_machine() {
        let with_host = |host: &str| {
            let mut config = Config::new(([127, 0, 0, 1], 8080).into(), String::new());
            config.access.allowed_hosts = vec![host.to_owned()];
            Access::new(&config)
        };
        for host in ["flows.example.com", "10.0.3.7:8443"] {
            assert!(with_host(host).unwrap_err().contains("set --viewer-tokens"), "{host}");
        }
        let local = with_host("127.0.0.1:9000").unwrap();
        assert!(local.identify([127, 0, 0, 1].into(), &headers(&[])).is_ok());
        assert!(local.identify([127, 0, 0, 1].into(), &headers(&[("x-forwarded-for", "10.0.3.7")])).is_err());
    }

    #[test]
    fn only_our_own_hosts_and_origins_pass() {
        let local = Access::new(&Config::new(([127, 0, 0, 1], 8080).into(), String::new())).unwrap();
        let passes =
            |access: &Access, lines: &[(&str, &str)]| access.check_site(&Method::POST, &headers(lines)).is_ok();
        for host in ["localhost:8080", "127.0.0.1:9000", "[::1]:8080"] {
            assert!(passes(&local, &[("host", host), ("origin", &format!("http://{host}"))]), "{host}");
        }
        for host in ["localhost.example.com", "example.com@localhost", "10.0.3.7", ""] {
            assert!(!passes(&local, &[("host", host)]), "{host}");
        }
        for foreign in [("origin", "http://localhost:3000"), ("origin", "null"), ("sec-fetch-site", "same-site")] {
            assert!(!passes(&local, &[("host", "localhost:8080"), foreign]), "{foreign:?}");
        }
        assert!(passes(&behind_proxy(), &[("host", "10.0.9.1:8080"), ("origin", "https://flows.example.com")]));
        assert!(!passes(&behind_proxy(), &[("host", "flows.example.com"), ("origin", "https://example.com")]));
    }
}
