//! A mail server, and one conversation with it for each mail.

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

/// Steps until the server lets somebody in: connection, greeting, EHLO, STARTTLS, EHLO again, login.
const OPENING: u32 = 6;
/// Steps until it asks for the text of a mail: sender, recipient, DATA.
const ANNOUNCEMENT: u32 = 3;

/// Where mails are handed in.
#[derive(Debug)]
pub(super) struct Server {
    host: String,
    port: u16,
    tls: Tls,
    hello: ClientId,
    credentials: Option<Credentials>,
    /// How long a step before the text may take.
    step: Duration,
    /// How long the server may take to say whether it has taken a mail, once it has the text.
    answer: Duration,
}

/// A conversation in which the server did not say that it has taken the mail.
#[derive(Debug)]
pub(super) struct Unsent {
    pub(super) end: End,
    pub(super) error: anyhow::Error,
}

/// How such a conversation ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// The server let nobody in, or broke off before it had the text. It has not taken the mail.
    Away,
    /// It refused the mail, with this code.
    Refused(u16),
    /// It broke off when it was given the text: it may have taken the mail, and may not.
    Unanswered,
}

impl Server {
    /// From `smtp://user:password@host:port/name?tls=required&ca=FILE` or `smtps://..`, where `name` is whom the client says it is.
    pub(super) fn new(url: &str, step: Duration, answer: Duration) -> anyhow::Result<Self> {
        let url = Url::parse(url.trim_start_matches('\u{feff}'))?;
        // An address of IPv6 has its brackets in a URL only.
        let host = url.host_str().context("it names no host")?.trim_matches(['[', ']']).to_owned();
        let (port, tls) = security::of(&url, &host)?;
        let name = url.path().trim_matches('/');
        let hello = if name.is_empty() { ClientId::default() } else { ClientId::Domain(name.to_owned()) };
        let credentials = match url.password() {
            Some(password) => Some(Credentials::new(decoded(url.username())?, decoded(password)?)),
            None => None,
        };
        Ok(Self { port: url.port().unwrap_or(port), host, tls, hello, credentials, step, answer })
    }

    /// How long a conversation may take.
    pub(super) fn conversation(&self) -> Duration {
        self.step * (OPENING + ANNOUNCEMENT) + self.answer
    }

    /// Hands in a mail. No connection is used again: one whose conversation was broken off would give the next mail the
    /// answers to the last.
    pub(super) async fn send(&self, message: &Message) -> Result<(), Unsent> {
        let away = |error| Unsent { end: End::Away, error };
        let mut connection = within(self.step * OPENING, self.connect()).await.map_err(away)?;
        let sent = self.hand_in(&mut connection, message).await;
        self.part(connection);
        sent
    }

    /// Whether it lets somebody in.
    pub(super) async fn probe(&self) -> anyhow::Result<()> {
        let connection = within(self.step * OPENING, self.connect()).await?;
        self.part(connection);
        Ok(())
    }

    async fn connect(&self) -> Result<AsyncSmtpConnection, Error> {
        let from_the_start = if let Tls::Wrapper(tls) = &self.tls { Some(tls.clone()) } else { None };
        let (address, limit) = ((self.host.clone(), self.port), Some(self.step));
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

    async fn hand_in(&self, connection: &mut AsyncSmtpConnection, message: &Message) -> Result<(), Unsent> {
        let text = message.formatted();
        let announced = announce(connection, message.envelope(), text.is_ascii());
        within(self.step * ANNOUNCEMENT, announced).await.map_err(|error| Unsent::new(error, End::Away))?;
        let answered = within(self.answer, connection.message(&text)).await;
        answered.map(drop).map_err(|error| Unsent::new(error, End::Unanswered))
    }

    /// Says goodbye, for which nobody waits.
    fn part(&self, mut connection: AsyncSmtpConnection) {
        let limit = self.step;
        tokio::spawn(async move { timeout(limit, connection.quit()).await });
    }
}

impl Unsent {
    /// A refusal, if the server answered, or else this end.
    fn new(error: anyhow::Error, silent: End) -> Self {
        let code = error.downcast_ref::<Error>().and_then(Error::status);
        Self { end: code.map_or(silent, |code| End::Refused(code.into())), error }
    }
}

/// Names sender and recipient, and has the server ask for the text.
async fn announce(connection: &mut AsyncSmtpConnection, envelope: &Envelope, is_ascii: bool) -> Result<(), Error> {
    // Only addresses can make it something else: subject and text are encoded.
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
        Server::new(url, Duration::from_secs(20), Duration::from_secs(600))
    }

    #[test]
    fn a_url_says_where_and_how_and_as_whom() {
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

    /// That server takes no mail before STARTTLS, and has a certificate of a private authority.
    #[tokio::test]
    async fn starttls_is_taken_when_offered_and_a_private_authority_can_be_trusted() {
        let (smtp, files) = testkit::Smtp::start_with_starttls().await.unwrap();
        let saved_on_windows = files.authority.with_extension("crt");
        let pem = std::fs::read_to_string(&files.authority).unwrap().replace('\n', "\r\n");
        std::fs::write(&saved_on_windows, format!("\u{feff}{pem}")).unwrap();
        let mailbox = || "shop@shop.example".parse().unwrap();
        let mail = Message::builder().from(mailbox()).to(mailbox()).body(String::new()).unwrap();
        for (parameters, end) in [
            (String::new(), None),
            (format!("?tls=required&ca={}", saved_on_windows.display()), None),
            ("?tls=required".to_owned(), Some(End::Away)),
            ("?tls=off".to_owned(), Some(End::Refused(530))),
        ] {
            let sent = server(&format!("{}{parameters}", smtp.url())).unwrap().send(&mail).await;
            assert_eq!(sent.as_ref().err().map(|unsent| unsent.end), end, "{parameters}: {sent:?}");
        }
        assert_eq!(smtp.mails().unwrap().len(), 2);
        let missing = server("smtp://mail?ca=missing.pem").unwrap_err().to_string();
        assert!(missing.contains("missing.pem"), "{missing}");
    }

    /// Nine steps of 20 s, and ten minutes for the answer.
    #[test]
    fn a_conversation_has_the_time_of_its_steps_and_of_the_answer() {
        assert_eq!(server("smtp://mail").unwrap().conversation(), Duration::from_secs(780));
    }
}
