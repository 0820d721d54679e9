//! The SMTP client, which opens one session per mail.

mod security;

use std::time::Duration;

use anyhow::{Context, anyhow};
use lettre::address::Envelope;
use lettre::message::Message;
use lettre::transport::smtp::Error;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{AsyncSmtpConnection, Tls};
use lettre::transport::smtp::commands::{Data, Mail, Rcpt};
use lettre::transport::smtp::extension::{ClientId, MailBodyParameter, MailParameter};
use percent_encoding::percent_decode_str;
use tokio::time::timeout;
use url::Url;

/// The number of steps to open a session: connect, greeting, EHLO, STARTTLS, EHLO again, AUTH.
const CONNECT_STEPS: u32 = 6;
/// The number of steps before the content is sent: MAIL, RCPT, DATA.
const ENVELOPE_STEPS: u32 = 3;

/// The address, credentials and timeouts of an SMTP server.
#[derive(Debug)]
pub(super) struct Server {
    host: String,
    port: u16,
    tls: Tls,
    hello: ClientId,
    credentials: Option<Credentials>,
    /// The timeout for each step before the content is sent.
    step: Duration,
    /// The timeout for the server's reply to the content.
    answer: Duration,
}

/// A session in which the server did not confirm that it accepted the mail.
#[derive(Debug)]
pub(super) struct Unsent {
    pub(super) end: End,
    pub(super) error: anyhow::Error,
}

/// The way in which a session failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// The server refused the session, or it broke off before the content was sent. The mail was not accepted.
    Unavailable,
    /// The server refused the mail with this reply code.
    Refused(u16),
    /// The session broke off during or after the content, so the mail may or may not have been accepted.
    Unanswered,
}

impl Server {
    /// Parses `smtp://user:password@host:port/name?tls=required&ca=FILE` or `smtps://..`, where `name` is the client's EHLO name.
    pub(super) fn new(url: &str, step: Duration, answer: Duration) -> anyhow::Result<Self> {
        let url = Url::parse(url.trim_start_matches('\u{feff}'))?;
        // The brackets around an IPv6 address belong to the URL syntax only.
        let host = url.host_str().context("the URL has no host")?.trim_matches(['[', ']']).to_owned();
        let (port, tls) = security::of(&url, &host)?;
        let name = url.path().trim_matches('/');
        let hello = if name.is_empty() { ClientId::default() } else { ClientId::Domain(name.to_owned()) };
        let credentials = match url.password() {
            Some(password) => Some(Credentials::new(decoded(url.username())?, decoded(password)?)),
            None => None,
        };
        Ok(Self { port: url.port().unwrap_or(port), host, tls, hello, credentials, step, answer })
    }

    /// The longest that a session may take.
    pub(super) fn session_timeout(&self) -> Duration {
        self.step * (CONNECT_STEPS + ENVELOPE_STEPS) + self.answer
    }

    /// Submits a mail. Connections are never reused: after an interrupted session, the next mail would receive the previous
    /// one's replies.
    pub(super) async fn send(&self, message: &Message) -> Result<(), Unsent> {
        let unavailable = |error| Unsent { end: End::Unavailable, error };
        let mut connection = within(self.step * CONNECT_STEPS, self.connect()).await.map_err(unavailable)?;
        let sent = self.submit(&mut connection, message).await;
        self.quit(connection);
        sent
    }

    /// Checks that the server accepts a session.
    pub(super) async fn probe(&self) -> anyhow::Result<()> {
        let connection = within(self.step * CONNECT_STEPS, self.connect()).await?;
        self.quit(connection);
        Ok(())
    }

    async fn connect(&self) -> Result<AsyncSmtpConnection, Error> {
        let from_the_start = if let Tls::Wrapper(tls) = &self.tls { Some(tls.clone()) } else { None };
        let address = (self.host.clone(), self.port);
        let limit = Some(self.step);
        let mut connection =
            AsyncSmtpConnection::connect_tokio1(address, limit, &self.hello, from_the_start, None).await?;
        match &self.tls {
            Tls::Required(tls) => connection.starttls(tls.clone(), &self.hello).await?,
            Tls::Opportunistic(tls) if connection.can_starttls() => {
                connection.starttls(tls.clone(), &self.hello).await?;
            }
            _ => {}
        }
        if let Some(credentials) = &self.credentials {
            connection.auth(DEFAULT_MECHANISMS, credentials).await?;
        }
        Ok(connection)
    }

    async fn submit(&self, connection: &mut AsyncSmtpConnection, message: &Message) -> Result<(), Unsent> {
        let text = message.formatted();
        let announced = send_envelope(connection, message.envelope(), text.is_ascii());
        within(self.step * ENVELOPE_STEPS, announced).await.map_err(|error| Unsent::new(error, End::Unavailable))?;
        let answered = within(self.answer, connection.message(&text)).await;
        answered.map(drop).map_err(|error| Unsent::new(error, End::Unanswered))
    }

    /// Sends QUIT in the background.
    fn quit(&self, mut connection: AsyncSmtpConnection) {
        let limit = self.step;
        tokio::spawn(async move { timeout(limit, connection.quit()).await });
    }
}

impl Unsent {
    /// A refusal if the error carries a reply code, otherwise `silent`.
    fn new(error: anyhow::Error, silent: End) -> Self {
        let code = error.downcast_ref::<Error>().and_then(Error::status);
        Self { end: code.map_or(silent, |code| End::Refused(code.into())), error }
    }
}

/// Sends the MAIL, RCPT and DATA commands.
async fn send_envelope(connection: &mut AsyncSmtpConnection, envelope: &Envelope, is_ascii: bool) -> Result<(), Error> {
    // Only addresses can be non-ASCII: the subject and the body are encoded.
    let foreign = || vec![MailParameter::SmtpUtfEight, MailParameter::Body(MailBodyParameter::EightBitMime)];
    let parameters = if is_ascii { Vec::new() } else { foreign() };
    connection.command(Mail::new(envelope.from().cloned(), parameters)).await?;
    for recipient in envelope.to() {
        connection.command(Rcpt::new(recipient.clone(), Vec::new())).await?;
    }
    connection.command(Data).await.map(drop)
}

async fn within<T>(limit: Duration, steps: impl Future<Output = Result<T, Error>>) -> anyhow::Result<T> {
    match timeout(limit, steps).await {
        Ok(ended) => Ok(ended?),
        Err(_) => Err(anyhow!("the mail server did not answer within {limit:?}")),
    }
}

fn decoded(text: &str) -> anyhow::Result<String> {
    let decoded = percent_decode_str(text).decode_utf8().context("user and password are percent-encoded UTF-8")?;
    Ok(decoded.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(url: &str) -> anyhow::Result<Server> {
        Server::new(url, Duration::from_secs(60), Duration::from_secs(600))
    }

    #[test]
    fn the_url_sets_host_port_tls_and_credentials() {
        for (url, port, tls) in [
            ("smtp://mail", 25, "Opportunistic"),
            ("\u{feff}smtp://mail:2525\r\n", 2525, "Opportunistic"),
            ("smtp://mail?tls=off", 25, "None"),
            ("smtp://mail?tls=required", 587, "Required"),
            ("smtp://mail?tls=opportunistic", 587, "Opportunistic"),
            ("smtps://mail", 465, "Wrapper"),
        ] {
            let server = server(url).unwrap();
            let found = (server.host.as_str(), server.port, format!("{:?}", server.tls));
            assert_eq!(found, ("mail", port, tls.to_owned()), "{url}");
            assert!(server.credentials.is_none() && server.hello == ClientId::default(), "{url}");
        }
        let named = server("smtp://shop%40example.org:p%40ss+word@mail/shop.example").unwrap();
        assert_eq!(named.hello, ClientId::Domain("shop.example".to_owned()));
        let expected = Credentials::new("shop@example.org".to_owned(), "p@ss+word".to_owned());
        assert!(named.credentials == Some(expected));
        for url in [
            "mail",
            "http://mail",
            "smtp://",
            "smtp://mail?tls=no",
            "smtp://mail?ssl=true",
            "smtps://mail?tls=off",
            "smtp://shop:%ff@mail",
        ] {
            assert!(server(url).is_err(), "{url}");
        }
    }

    #[test]
    fn a_password_leaves_this_machine_over_tls_only_unless_that_is_turned_off() {
        for (url, host, tls) in [
            ("smtp://shop:secret@mail", "mail", "Required"),
            ("smtp://shop:secret@mail?tls=opportunistic", "mail", "Required"),
            ("smtp://shop:secret@[2001:db8::1]", "2001:db8::1", "Required"),
            ("smtp://shop:secret@mail?tls=off", "mail", "None"),
            ("smtp://shop:secret@localhost", "localhost", "Opportunistic"),
            ("smtp://shop:secret@[::1]:2525", "::1", "Opportunistic"),
        ] {
            let server = server(url).unwrap();
            assert_eq!((server.host.as_str(), format!("{:?}", server.tls).as_str()), (host, tls), "{url}");
        }
    }

    /// The test server requires STARTTLS, and has a certificate from a private CA.
    #[tokio::test]
    async fn starttls_is_taken_when_offered_and_a_private_authority_can_be_trusted() {
        let (smtp, files) = sagamesh_testkit::Smtp::start_with_starttls().await.unwrap();
        let saved_on_windows = files.authority.with_extension("crt");
        let pem = std::fs::read_to_string(&files.authority).unwrap().replace('\n', "\r\n");
        std::fs::write(&saved_on_windows, pem).unwrap();
        let mailbox = || "shop@shop.example".parse().unwrap();
        let mail = Message::builder().from(mailbox()).to(mailbox()).body(String::new()).unwrap();
        for (parameters, end) in [
            (String::new(), None),
            (format!("?tls=required&ca={}", saved_on_windows.display()), None),
            ("?tls=required".to_owned(), Some(End::Unavailable)),
            ("?tls=off".to_owned(), Some(End::Refused(530))),
        ] {
            let sent = server(&format!("{}{parameters}", smtp.url())).unwrap().send(&mail).await;
            assert_eq!(sent.as_ref().err().map(|unsent| unsent.end), end, "{parameters}: {sent:?}");
        }
        assert_eq!(smtp.mails().unwrap().len(), 2);
        let missing = server("smtp://mail?ca=missing.pem").unwrap_err().to_string();
        assert!(missing.contains("missing.pem"), "{missing}");
    }

    /// Nine steps of a minute, and ten minutes for the answer.
    #[test]
    fn the_session_timeout_is_the_sum_of_its_steps() {
        assert_eq!(server("smtp://mail").unwrap().session_timeout(), Duration::from_secs(1_140));
    }
}
