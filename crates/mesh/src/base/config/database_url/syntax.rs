//! Splits a connection URI into parameters. Unlike in a web URL, `#` and `+` are literal.

use percent_encoding::percent_decode_str;

use super::Unusable;

const FORM: &str = "expected postgres://user:password@host:port/database";
const KEYWORDS: &str = "expected postgres://user:password@host:port/database; the form `host=.. user=..` is not read";

/// The error for text that may be part of an unencoded password, and so must not be quoted.
pub(super) const UNENCODED: &str = "expected postgres://user:password@host:port/database?name=value; percent-encode \
                                    / ? @ & = in a user, a password or a database (%2F %3F %40 %26 %3D)";
pub(super) const SEVERAL_HOSTS: &str =
    "expected one host: several hosts are not supported; use a name that always leads to the primary";

/// A parameter as it was written.
#[derive(Debug)]
pub(super) struct Written {
    pub(super) name: String,
    pub(super) value: String,
    /// The parameter is at a position where it could be the rest of an unencoded password.
    pub(super) may_be_secret: bool,
}

/// The parts of the address under libpq's names, then those of its query.
pub(super) fn parse(text: &str) -> Result<Vec<Written>, Unusable> {
    // A secret created from a file includes the file's byte order mark and final line break.
    let text = text.trim_start_matches('\u{feff}').trim();
    let Some(rest) = text.strip_prefix("postgres://").or_else(|| text.strip_prefix("postgresql://")) else {
        return Err(if text.contains('=') && !text.contains("://") { KEYWORDS } else { FORM }.into());
    };
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
    if database.contains(['@', '=']) {
        return Err(UNENCODED.into());
    }
    let (identity, place) = authority.rsplit_once('@').unwrap_or(("", authority));
    let (user, password) = identity.split_once(':').unwrap_or((identity, ""));
    if place.contains(',') {
        return Err(if query.contains('@') { UNENCODED } else { SEVERAL_HOSTS }.into());
    }
    let (host, port) = place.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')).unwrap_or((place, ""));
    let parts = [("user", user), ("password", password), ("host", host), ("port", port), ("dbname", database)];
    let mut written = Vec::new();
    for (name, value) in parts.into_iter().filter(|(_, value)| !value.is_empty()) {
        written.push(Written { name: name.to_owned(), value: decode(value)?, may_be_secret: false });
    }
    written.extend(parse_query(query)?);
    Ok(written)
}

fn parse_query(query: &str) -> Result<Vec<Written>, Unusable> {
    let pairs: Vec<&str> = query.split('&').filter(|pair| !pair.is_empty()).collect();
    let last_at = pairs.iter().rposition(|pair| pair.contains('@'));
    let password = pairs.iter().position(|pair| pair.starts_with("password=") || pair.starts_with("sslpassword="));
    let read = |(index, pair): (usize, &&str)| {
        let (name, value) = pair.split_once('=').ok_or(UNENCODED)?;
        // Form encoders write the spaces between options like this.
        let value = if name.starts_with("options") { value.replace('+', " ") } else { value.to_owned() };
        let may_be_secret = last_at.is_some_and(|at| index <= at) || password.is_some_and(|at| index > at);
        Ok(Written { name: decode(name)?, value: decode(&value)?, may_be_secret })
    };
    pairs.iter().enumerate().map(read).collect()
}

fn decode(text: &str) -> Result<String, Unusable> {
    let decoded = percent_decode_str(text).decode_utf8().ok().filter(|decoded| !decoded.contains('\0'));
    decoded.map(Into::into).ok_or_else(|| "expected UTF-8 without NUL; percent-encode a % as %25".into())
}
