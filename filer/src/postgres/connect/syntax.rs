//! Splits libpq's two forms of connection string into options.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;

use super::error::AddressError;

/// Option values by name. `host`, `hostaddr` and `port` are comma-separated lists.
pub(super) type Options = BTreeMap<String, String>;

/// The last value of a repeated option wins, as in libpq. Repeated `host`, `hostaddr` and `port` values
/// accumulate instead, as in earlier releases.
fn insert(options: &mut Options, name: String, value: String) {
    let is_list = ["host", "hostaddr", "port"].contains(&name.as_str());
    match options.get_mut(&name) {
        Some(list) if is_list && !list.is_empty() && !value.is_empty() => *list = format!("{list},{value}"),
        _ => drop(options.insert(name, value)),
    }
}

/// Parses a URL or keyword string. Options with an empty value are dropped, so that they get their default.
pub(super) fn parse(text: &str) -> Result<Options, AddressError> {
    let options = match text.strip_prefix("postgres://").or_else(|| text.strip_prefix("postgresql://")) {
        Some(rest) => url(rest),
        None => keywords(text),
    };
    let mut options = options.ok_or(AddressError::Malformed)?;
    options.retain(|_, value| !value.is_empty());
    // Errors quote option names. Reject malformed names, which may be a mistyped URL with a password.
    let is_name =
        |name: &String| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
    if options.keys().all(is_name) { Ok(options) } else { Err(AddressError::Malformed) }
}

/// Parses `[USER[:PASSWORD]@][HOST[:PORT],…][/DATABASE][?NAME=VALUE&…]`.
fn url(text: &str) -> Option<Options> {
    let mut options = Options::new();
    let mut set = |name: &str, value: &str| {
        let decode = |text| Some(percent_decode_str(text).decode_utf8().ok()?.into_owned());
        insert(&mut options, decode(name)?, decode(value)?);
        Some(())
    };
    // An `@` may also be part of an option's value.
    let ends_in_query = |before: &str| {
        let query = before.split_once('/').and_then(|(_, path)| path.split_once('?'));
        query.is_some_and(|(_, query)| query.contains('='))
    };
    let (credentials, rest) =
        text.split_once('@').filter(|(before, _)| !ends_in_query(before)).unwrap_or(("", text));
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
    // This is the rest of a password with an unescaped `@`, which errors must not show as a host.
    if authority.contains('@') {
        return None;
    }
    let (hosts, ports): (Vec<_>, Vec<_>) = authority.split(',').map(host_and_port).collect::<Option<_>>()?;
    set("user", user)?;
    set("password", password)?;
    set("host", &hosts.join(","))?;
    set("port", &ports.join(","))?;
    set("dbname", database)?;
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        match parameter.split_once('=')? {
            // JDBC's spelling, which libpq accepts in URLs.
            ("ssl", "true") => set("sslmode", "require")?,
            (name, value) => set(name, value)?,
        }
    }
    Some(options)
}

fn host_and_port(text: &str) -> Option<(&str, &str)> {
    match text.strip_prefix('[') {
        Some(bracketed) => match bracketed.split_once(']')? {
            (host, "") => Some((host, "")),
            (host, rest) => Some((host, rest.strip_prefix(':')?)),
        },
        None => Some(text.split_once(':').unwrap_or((text, ""))),
    }
}

/// Parses `NAME=VALUE …`. A value may be in single quotes, and a backslash escapes the next character.
fn keywords(mut text: &str) -> Option<Options> {
    let mut options = Options::new();
    while !text.is_empty() {
        let (name, rest) = text.split_once('=')?;
        let rest = rest.trim_start();
        let quoted = rest.strip_prefix('\'');
        let (mut chars, mut value) = (quoted.unwrap_or(rest).chars(), String::new());
        loop {
            match (chars.next(), quoted.is_some()) {
                (None, true) => return None,
                (None, false) | (Some('\''), true) => break,
                (Some(next), false) if next.is_whitespace() => break,
                (Some('\\'), _) => value.extend(chars.next()),
                (Some(next), _) => value.push(next),
            }
        }
        insert(&mut options, name.trim_end().to_owned(), value);
        text = chars.as_str().trim_start();
    }
    Some(options)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_hosts_accumulate() {
        for text in ["host=a user=x host=b user=y", "postgres://x@a/?host=b&user=y"] {
            let options = parse(text).unwrap();
            assert_eq!((options["host"].as_str(), options["user"].as_str()), ("a,b", "y"), "{text}");
        }
    }

    #[test]
    fn part_of_a_password_is_never_taken_for_a_host() {
        assert!(matches!(parse("postgres://hay:p@ssw0rd@db/hay"), Err(AddressError::Malformed)));
    }
}
