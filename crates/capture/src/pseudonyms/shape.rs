//! Makes up a value with the shape of another, so that it passes the same column types and validators.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Range;

use uuid::Uuid;

use crate::personal::tokens;

/// The last digits of a phone number that are replaced. Validators know which countries and networks the others can name.
const SUBSCRIBER_DIGITS: usize = 6;
/// The first digits of a phone number, which stay even if it is short.
const NETWORK_DIGITS: usize = 4;
/// The first digits of a card number, which name its brand.
const BRAND_DIGITS: usize = 2;
const PREFIXES: [&str; 3] = ["https://", "http://", "\\x"];

/// A UUID, an IP address, a date, a time and a number keep their type. Anything else keeps its length, its punctuation, the kind
/// of each character, and the parts that only say what kind of value it is.
pub(super) fn like(value: &str, noise: &mut impl Iterator<Item = u8>) -> String {
    if value.len() == 36 && Uuid::try_parse(value).is_ok() {
        let bytes = std::array::from_fn(|_| noise.next().unwrap_or_default());
        return uuid::Builder::from_random_bytes(bytes).into_uuid().to_string();
    }
    if let Some(address) = other_address(value, noise) {
        return address;
    }
    let mut below = |bound: u8| noise.next().unwrap_or_default() % bound;
    if has_form(value, "0000-00-00") || value.get(..11).is_some_and(|start| has_form(start, "0000-00-00T")) {
        let time = if value.len() > 10 { "T00:00:00Z" } else { "" };
        return format!("19{:02}-{:02}-{:02}{time}", below(100), 1 + below(12), 1 + below(28));
    }
    if has_form(value, "00:00") || value.split(['.', '+', '-']).next().is_some_and(|it| has_form(it, "00:00:00")) {
        let seconds = if value.len() > 5 { ":00" } else { "" };
        return format!("{:02}:{:02}{seconds}", below(24), below(60));
    }
    let part = personal_part(value);
    // A number begins with 1 to 8: JSON forbids a 0, and a 9 may exceed the profile's integers.
    let first_digit = tokens::is_number(value.as_bytes()).then(|| usize::from(value.starts_with('-')));
    let letters = if value.starts_with("\\x") || is_hexadecimal(value) { 6 } else { 26 };
    let replace = |(at, c): (usize, char)| match c {
        _ if !part.contains(&at) => c,
        _ if Some(at) == first_digit => char::from(b'1' + below(8)),
        _ if c.is_numeric() => char::from(b'0' + below(10)),
        _ if c.is_uppercase() => char::from(b'A' + below(letters)),
        _ if c.is_alphabetic() => char::from(b'a' + below(letters)),
        _ => c,
    };
    with_check_digits(value, value.char_indices().map(replace).collect())
}

/// The bytes of a value that are replaced.
fn personal_part(value: &str) -> Range<usize> {
    let digits = Vec::from_iter(value.match_indices(|it: char| it.is_ascii_digit()).map(|(at, _)| at));
    if is_phone_number(value, digits.len()) {
        return digits[digits.len().saturating_sub(SUBSCRIBER_DIGITS).max(NETWORK_DIGITS)]..value.len();
    }
    if is_card_number(value) && !value.starts_with('9') {
        return digits[BRAND_DIGITS]..value.len();
    }
    if is_iban(value) {
        return 2..value.len();
    }
    if tokens::is_number(value.as_bytes()) {
        return 0..value.find(['e', 'E']).unwrap_or(value.len());
    }
    let start = PREFIXES.into_iter().find(|prefix| value.starts_with(prefix)).map_or(0, str::len);
    let is_top_level_domain = |dot: &usize| value.len() - dot <= 4 && value[..*dot].contains('@');
    start..value.rfind('.').filter(is_top_level_domain).unwrap_or(value.len())
}

fn is_phone_number(value: &str, digits: usize) -> bool {
    let begins_so = value.starts_with(['+', '(']) || value.starts_with('0') && digits >= 9;
    (7..=15).contains(&digits)
        && value.chars().all(|it| it.is_ascii_digit() || " +-()./".contains(it))
        && !tokens::is_number(value.as_bytes())
        && (begins_so || has_form(&value.replace([' ', '.'], "-"), "000-000-0000"))
}

/// Whether it has a card's length, and passes the Luhn check.
fn is_card_number(value: &str) -> bool {
    let digits = value.chars().filter(|it| !" -".contains(*it)).map(|it| it.to_digit(10));
    let Some(digits) = digits.collect::<Option<Vec<u32>>>() else { return false };
    let weighted = |(index, digit): (usize, &u32)| if index % 2 == 0 { *digit } else { digit * 2 % 10 + digit / 5 };
    (13..=19).contains(&digits.len()) && digits.iter().rev().enumerate().map(weighted).sum::<u32>() % 10 == 0
}

fn is_iban(value: &str) -> bool {
    let value = value.replace(' ', "");
    let Some((start, account)) = value.split_at_checked(4).filter(|_| (15..=34).contains(&value.len())) else {
        return false;
    };
    let remainder = account.chars().chain(start.chars()).try_fold(0, |rest, it| {
        let number = it.to_digit(36)?;
        Some((rest * if number < 10 { 10 } else { 100 } + number) % 97)
    });
    remainder == Some(1) && start[..2].bytes().all(|it| it.is_ascii_uppercase()) && has_form(&start[2..], "00")
}

/// Gives `other` valid check digits, if `value` has them.
fn with_check_digits(value: &str, other: String) -> String {
    let valid = if is_iban(value) {
        (2..=98).map(|digits| format!("{}{digits:02}{}", &other[..2], &other[4..])).find(|it| is_iban(it))
    } else if is_card_number(value) {
        (0..10).map(|digit| format!("{}{digit}", &other[..other.len() - 1])).find(|it| is_card_number(it))
    } else {
        None
    };
    valid.unwrap_or(other)
}

fn is_hexadecimal(value: &str) -> bool {
    value.contains(|it: char| it.is_ascii_digit())
        && value.chars().all(|it| it.is_ascii_hexdigit() || ":-".contains(it))
}

/// In `form`, a 0 stands for any digit.
fn has_form(value: &str, form: &str) -> bool {
    let fits = |(byte, form): (u8, u8)| if form == b'0' { byte.is_ascii_digit() } else { byte == form };
    value.len() == form.len() && value.bytes().zip(form.bytes()).all(fits)
}

/// A private address in place of an IP address. With a prefix length it is that of a network, which the type `cidr` requires.
fn other_address(value: &str, noise: &mut impl Iterator<Item = u8>) -> Option<String> {
    let (address, prefix) = value.split_once('/').map_or((value, None), |(address, prefix)| (address, Some(prefix)));
    let address: IpAddr = address.parse().ok()?;
    let length = prefix.map_or(Some(128), |prefix| prefix.parse::<u32>().ok())?;
    let mut bytes: [u8; 16] = std::array::from_fn(|_| noise.next().unwrap_or_default());
    bytes[0] = if address.is_ipv4() { 10 } else { 0xfd };
    let bits = u128::from_be_bytes(bytes) & !u128::MAX.checked_shr(length).unwrap_or(0);
    let other: IpAddr =
        if address.is_ipv4() { Ipv4Addr::from((bits >> 96) as u32).into() } else { Ipv6Addr::from(bits).into() };
    Some(prefix.map_or_else(|| other.to_string(), |prefix| format!("{other}/{prefix}")))
}
