//! Recognizes secrets by the name of a variable, option, key or file.

/// A run of letters and digits of this length is taken for a generated key.
const MIN_GENERATED: usize = 20;

/// Last words of names that describe a secret and do not hold it.
const METADATA: &str = "file path dir name url uri endpoint length ttl timeout expiry enabled \
    required id type method plugin stdin user username encryption";
/// Further last words that overrule weak evidence: an inner word, or a random-looking value.
const SETTINGS: &str = "expiration lifetime issuer audience header host port size limit seconds \
    minutes version tag sha commit revision checksum digest";
const ORDINARY: &str = "pwd oldpwd proxy_pass fastcgi_pass uwsgi_pass grpc_pass scgi_pass \
    memcached_pass proxy_cache_key";
const ANYWHERE: &str = "password passwd passphrase secret credential apikey";
const ENDINGS: &str = "pass token pw pwd psw pswd creds psk accesskey privatekey authkey \
    masterkey masterauth";
const INNER_WORDS: &str = "pass token pwd psw pswd creds psk";
const MECHANISMS: &str = "0 1 on off enabled disabled required optional basic digest plain md5 \
    trust peer ldap oauth oidc jwt token password scram-sha-256";
const FILE_ENDINGS: &str = ".key .p12 .pfx .jks .jceks .keystore .keytab .env .acl htpasswd \
    .pgpass .netrc userlist.txt";

/// Whether a list separated by spaces has this word, ignoring case.
pub(super) fn is_among(word: &str, list: &str) -> bool {
    list.split(' ').any(|it| it.eq_ignore_ascii_case(word))
}

/// The lowercase words of a name, without trailing digits. A capital starts a word in camelCase.
fn words(name: &str) -> Vec<String> {
    let (mut spaced, mut is_after_lowercase) = (String::new(), false);
    for letter in name.chars() {
        if is_after_lowercase && letter.is_ascii_uppercase() {
            spaced.push('_');
        }
        spaced.push(letter.to_ascii_lowercase());
        is_after_lowercase = letter.is_ascii_lowercase();
    }
    spaced
        .split(['_', '-', '.'])
        .map(|it| it.trim_end_matches(|it: char| it.is_ascii_digit()))
        .filter(|it| !it.is_empty())
        .map(str::to_owned)
        .collect()
}

fn is_exempt(name: &str) -> bool {
    // Only a separator counts here, because `secretId` holds a secret.
    let words = words(&name.to_ascii_lowercase());
    let last = words.last().map_or("", String::as_str);
    is_among(last, METADATA) || is_among(name, ORDINARY) || last.ends_with("bypass")
}

/// Whether a variable, option or key with this name holds a secret.
pub(crate) fn is_sensitive(name: &str) -> bool {
    let (lower, words) = (name.to_ascii_lowercase(), words(name));
    let last = words.last().map_or("", String::as_str);
    let is_key =
        last == "key" && words.len() > 1 && !words.iter().any(|it| is_among(it, "public routing"));
    (is_key
        || last == "salt"
        || ANYWHERE.split(' ').any(|it| lower.contains(it))
        || ENDINGS.split(' ').any(|it| last.ends_with(it)))
        && !is_exempt(name)
}

/// Whether a string is a value, and not a switch or a reference to a value.
pub(super) fn is_value(text: &str) -> bool {
    let switches = ["", "true", "false", "yes", "no", "null", "none"];
    let directories = [
        "/certs/",
        "/etc/",
        "/mnt/",
        "/opt/",
        "/run/",
        "/secrets/",
        "/tls/",
        "/usr/",
        "/var/",
    ];
    !switches.contains(&text.to_ascii_lowercase().as_str())
        && !directories.iter().any(|it| text.starts_with(it))
}

/// Whether the value of an `auth` setting selects a mechanism, and is no password.
pub(super) fn is_mechanism(value: &str) -> bool {
    is_among(value, MECHANISMS)
}

/// Whether a value looks like a generated key, and not like a path, host name or image.
fn is_generated(value: &str) -> bool {
    let has_capitals = value.contains(|it: char| it.is_ascii_uppercase());
    let is_base64 = has_capitals && !value.starts_with('/');
    let is_allowed =
        |it: char| it.is_ascii_alphanumeric() || "+=_-".contains(it) || (it == '/' && is_base64);
    value.chars().all(is_allowed)
        && value.split(['_', '-']).any(|run| {
            run.len() >= MIN_GENERATED
                && run.contains(|it: char| it.is_ascii_digit())
                && run.contains(|it: char| it.is_ascii_alphabetic())
        })
}

/// Whether a variable holds a secret. Some names are too ambiguous to apply to options and keys.
pub(crate) fn is_secret_variable(name: &str, value: &str) -> bool {
    let (upper, words) = (name.to_ascii_uppercase(), words(name));
    let ends = ["_PAT", "_SECRET_ID", "_TOKEN_ID", "_ERLANG_COOKIE"];
    let has = |list: &str| words.iter().any(|it| is_among(it, list));
    let is_setting = is_exempt(name) || words.last().is_some_and(|it| is_among(it, SETTINGS));
    let is_likely = has(INNER_WORDS)
        || (has("api") && has("key keys"))
        || (is_generated(value) && !has("public"));
    is_value(value)
        && (is_sensitive(name)
            || ends.iter().any(|it| upper.ends_with(it))
            || (is_likely && !is_setting)
            || (upper.ends_with("_AUTH") && !is_mechanism(value))
            || (upper.contains("WEBHOOK") && value.starts_with("https://")))
}

/// Whether a file with this name holds a secret, whatever its content.
pub(super) fn is_secret_file(name: &str) -> bool {
    FILE_ENDINGS.split(' ').any(|it| name.ends_with(it))
        || name.strip_suffix(".txt").is_some_and(is_sensitive)
        || (!name.contains('.') && is_sensitive(name))
}

/// Whether a file lists packages, such as `jsonwebtoken`, so that only its URLs can hold a secret.
pub(super) fn is_lock_file(name: &str) -> bool {
    [".lock", "-lock.json", "-lock.yaml"]
        .iter()
        .any(|it| name.ends_with(it))
}
