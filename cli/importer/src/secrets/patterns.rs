//! Finds passwords inside strings: in URLs, and after keys and options.

use super::names::{is_among, is_mechanism, is_sensitive, is_value};
use crate::text::{is_identifier, span};

/// An HTTP URL's user name of this length, without a password, is taken for a token.
const MIN_TOKEN: usize = 16;
const BLANKS: [char; 2] = [' ', '\t'];
const QUOTES: [char; 2] = ['"', '\''];

/// Programs, and the short option whose next argument is a password.
const PASSWORD_OPTIONS: [(&str, &str); 4] = [
    ("redis-cli valkey-cli", "-a"),
    ("mongo mongosh mongodump mongorestore cqlsh sshpass", "-p"),
    ("sqlcmd mosquitto_sub mosquitto_pub", "-P"),
    ("ldapsearch ldapadd ldapmodify ldapwhoami", "-w"),
];

/// Whether a string starts with `${…}`, `$(…)`, `$UPPER_CASE` or `{{`.
fn is_reference(text: &str) -> bool {
    let is_upper = |it: &str| {
        let name = span(it, is_identifier).0;
        !name.contains(|it: char| it.is_ascii_lowercase())
    };
    text.starts_with("{{") || text.strip_prefix('$').is_some_and(is_upper)
}

fn is_literal(text: &str) -> bool {
    is_value(text) && !is_reference(text)
}

/// The text up to the first white space or quote.
fn token(text: &str) -> &str {
    span(text, |it| !it.is_whitespace() && !QUOTES.contains(&it)).0
}

/// The value at the start of `text`, without blanks and quotes.
fn value_at(text: &str) -> Option<&str> {
    let text = text.trim_start_matches(BLANKS);
    if let Some(quote) = text.chars().next().filter(|it| QUOTES.contains(it)) {
        return text.split(quote).nth(1).filter(|it| is_literal(it));
    }
    let value = span(token(text), |it| it != ';' && it != '&').0;
    let is_code =
        value.starts_with(['$', '{', '<', '`', '[', '=', '-']) || value.ends_with([')', '(', ',']);
    (is_value(value) && !is_code).then_some(value)
}

/// Whether a quoted string after these words is a password in SQL.
fn is_sql_keyword(previous: &str, word: &str) -> bool {
    let before = previous.to_ascii_lowercase();
    word.eq_ignore_ascii_case("password")
        || (word.eq_ignore_ascii_case("by")
            && (before == "identified" || before.ends_with("password")))
}

/// The password or token in what follows `SCHEME://`.
fn in_url<'a>(scheme: &str, url: &'a str) -> Option<&'a str> {
    let url = token(url);
    let authority = span(url, |it| it != '/').0;
    let is_port = |it: &str| {
        let (digits, rest) = span(it, |it| it.is_ascii_digit());
        !digits.is_empty() && (rest.is_empty() || rest.starts_with([',', ';', '?', '#']))
    };
    // A slash in the password seems to end the authority.
    let is_cut = !authority.contains(['@', '['])
        && authority.split_once(':').is_some_and(|it| !is_port(it.1));
    let login = if is_cut { url } else { authority }.rsplit_once('@')?.0;
    let is_token = scheme.starts_with("http") && login.len() >= MIN_TOKEN;
    login
        .split_once(':')
        .map(|it| it.1)
        .or(is_token.then_some(login))
        .filter(|it| !it.is_empty() && !it.starts_with('{') && !is_reference(it))
}

/// The password in what follows `USER:` in a connection string without a scheme.
fn in_login<'a>(previous: &str, user: &str, rest: &'a str) -> Option<&'a str> {
    let (login, host) = token(rest).rsplit_once('@')?;
    let password = if previous == "oracle" {
        login.split_once('/')?.1
    } else if host.starts_with("tcp(") || host.starts_with("unix(") {
        login
    } else {
        let is_host =
            host.starts_with(|it: char| it.is_ascii_alphanumeric()) && !host.starts_with("sha256:");
        let is_scheme = is_among(user, "mailto email sip npm jdbc oracle serviceAccount");
        let is_code = login.contains(['/', '{', '}', '(', ')', ';', ',']);
        (is_host && !is_scheme && !is_code).then_some(login)?
    };
    is_literal(password).then_some(password)
}

/// The value in what follows a sensitive word in XML, PHP or a line of two words.
fn in_markup<'a>(previous: &str, word: &str, after: &'a str, is_first: bool) -> Option<&'a str> {
    if let Some(element) = after.strip_prefix('>') {
        let (value, close) = span(element, |it| it != '<' && it != '\n');
        let is_closed = close.strip_prefix("</")?.starts_with(word);
        (is_closed && is_literal(value) && !value.starts_with('{')).then_some(value)
    } else if let Some(rest) = after.strip_prefix(QUOTES) {
        let argument = rest.strip_prefix(',').filter(|_| previous == "define");
        value_at(argument.or(rest.strip_prefix(" value="))?)
    } else if is_first && after.starts_with(BLANKS) {
        let line = after.lines().next()?;
        value_at(line).filter(|_| line.split_whitespace().count() == 1)
    } else {
        None
    }
}

/// The passwords in a string, each with the number of bytes before it.
pub(super) fn embedded(text: &str) -> Vec<(usize, &str)> {
    let offset = |part: &str| part.as_ptr().addr() - text.as_ptr().addr();
    let is_letter = |it: char| is_identifier(it) || it == '-' || it == '.';
    let has_mysql = text.contains("mysql") || text.contains("mariadb");
    let (has_curl, has_auths) = (text.contains("curl"), text.contains("\"auths\""));
    let mut found = Vec::new();
    // The password options of the programs named so far.
    let mut options: Vec<&str> = Vec::new();
    let (mut rest, mut previous) = (text, "");
    while !rest.is_empty() {
        let (gap, start) = span(rest, |it| !is_letter(it));
        let (word, after) = span(start, is_letter);
        for (programs, option) in PASSWORD_OPTIONS {
            if is_among(word, programs) && !options.contains(&option) {
                options.push(option);
            }
        }
        let is_named = is_sensitive(word);
        let is_parameter = gap.ends_with([';', '?', '&'])
            && after.starts_with('=')
            && is_among(word, "pwd key auth sig X-Amz-Signature");
        let is_key = is_named
            || is_parameter
            || ["Pwd", "--auth"].contains(&word)
            || (word == "auth" && has_auths);
        let is_option = (is_key && word.starts_with('-'))
            || ["requirepass", "masterauth", "Bearer"].contains(&word)
            || (options.contains(&word) && !is_among(previous, "mkdir cp ssh"))
            || (word == "Basic" && previous == "Authorization")
            || (after.starts_with(" '") && is_sql_keyword(previous, word));
        let assigned = after
            .trim_start_matches(QUOTES)
            .trim_start_matches(BLANKS)
            .strip_prefix(['=', ':']);
        let attached = start
            .strip_prefix("-p")
            .filter(|it| has_mysql && word != "-password" && !it.starts_with(BLANKS));
        let value = if let Some(url) = after.strip_prefix("://") {
            in_url(word, url)
        } else if let Some(value) = assigned.filter(|_| is_key).or(attached) {
            value_at(value)
        } else if is_option && after.starts_with(BLANKS) {
            value_at(after)
        } else if let Some(login) = after.strip_prefix(':') {
            let is_user = ["-u", "--user"].contains(&previous) || word.starts_with("-u");
            if has_curl && is_user {
                value_at(token(login))
            } else {
                in_login(previous, word, login)
            }
        } else if is_named {
            let indent = gap.trim_end_matches(BLANKS);
            let is_first = indent.ends_with('\n') || (indent.is_empty() && previous.is_empty());
            in_markup(previous, word, after, is_first)
        } else {
            None
        };
        let value = value.filter(|it| word != "--auth" || !is_mechanism(it));
        found.extend(value.map(|it| (offset(it), it)));
        rest = value
            .and_then(|it| text.get(offset(it) + it.len()..))
            .unwrap_or(after);
        previous = word;
    }
    found
}
