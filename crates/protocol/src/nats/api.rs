//! The subjects of the JetStream API, with or without a domain.

use std::sync::Arc;

/// The JetStream of the server that a client is connected to, or that of a domain behind a leaf node connection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Api {
    domain: Option<Arc<str>>,
}

impl Api {
    /// The API of a domain.
    ///
    /// # Errors
    /// When the name is not one token of a subject.
    pub fn of_domain(domain: &str) -> Result<Self, &'static str> {
        let is_odd = |c: char| c.is_whitespace() || c.is_control() || ".*>&=%#".contains(c);
        if domain.is_empty() || domain.contains(is_odd) {
            return Err("expected a JetStream domain without dots, spaces or wildcards");
        }
        Ok(Self { domain: Some(domain.into()) })
    }

    /// The API that a list of servers names, as in `nats://a:4222,nats://b:4222?domain=hub`.
    ///
    /// # Errors
    /// For any other parameter, and for two different domains. The text repeats nothing of the list, which may hold a secret.
    pub fn of_servers(urls: &str) -> Result<Self, &'static str> {
        let mut api = Self::default();
        for (_, parameter) in urls.split(',').filter_map(|url| url.trim().split_once('?')) {
            let named = parameter.strip_prefix("domain=").ok_or("expected no parameter but ?domain=NAME")?;
            let named = Self::of_domain(named)?;
            if api.domain.is_some() && api != named {
                return Err("expected one JetStream domain for all servers");
            }
            api = named;
        }
        Ok(api)
    }

    /// The domain, if one is named.
    pub fn domain(&self) -> Option<&str> {
        self.domain.as_deref()
    }

    /// The prefix of the API's subjects, without the last dot.
    pub fn prefix(&self) -> String {
        self.domain().map_or_else(|| "$JS.API".to_owned(), |domain| format!("$JS.{domain}.API"))
    }

    /// Rewrites `subject` for the domain. API requests and bucket writes do not cross a leaf node connection without that;
    /// events and acknowledgements do.
    pub fn route(&self, subject: String) -> String {
        match (self.domain(), subject.strip_prefix("$JS.API.")) {
            (Some(domain), Some(request)) => format!("$JS.{domain}.API.{request}"),
            (Some(domain), None) if subject.starts_with("$KV.") => format!("$JS.{domain}.API.{subject}"),
            _ => subject,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_domain_moves_the_api_and_the_buckets_and_nothing_else() {
        let hub = Api::of_servers("nats://a:4222, nats://b:4222?domain=hub").unwrap();
        for (subject, routed) in [
            ("$JS.API.STREAM.INFO.EVT", "$JS.hub.API.STREAM.INFO.EVT"),
            ("$KV.inbox_mail.key", "$JS.hub.API.$KV.inbox_mail.key"),
            ("$JS.ACK.EVT.mail.>", "$JS.ACK.EVT.mail.>"),
            ("evt.mail.>", "evt.mail.>"),
        ] {
            assert_eq!(hub.route(subject.to_owned()), routed);
            assert_eq!(Api::of_servers("nats://a:4222").unwrap().route(subject.to_owned()), subject);
        }
        assert_eq!(hub.prefix(), "$JS.hub.API");
    }

    #[test]
    fn a_parameter_that_would_be_ignored_is_refused() {
        for urls in ["a?domian=hub", "a?domain=", "a?domain=a.b", "a?domain=hub&tls=1", "a?domain=one,b?domain=two"] {
            assert!(Api::of_servers(urls).is_err(), "{urls}");
        }
    }
}
