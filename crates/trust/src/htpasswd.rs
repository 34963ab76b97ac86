//! Password files, as `htpasswd` and `openssl passwd` write them.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kelson_model::text::trim_input;
use md5::{Digest as _, Md5};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use sha_crypt::{PasswordVerifier, ShaCrypt};
use subtle::ConstantTimeEq as _;

/// With the next two, bounds the CPU time that one guess costs a shared ingress.
const MAX_BCRYPT_COST: u32 = 14;
const MAX_SHA_ROUNDS: u32 = 1_000_000;
const MAX_PASSWORD_BYTES: usize = 256;
const CRYPT_DIGITS: &[u8] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// The number of a line that cannot be used. It does not repeat the line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "line {0} is not USER:HASH with bcrypt (cost up to {MAX_BCRYPT_COST}), MD5, SHA-1 or SHA-2; write it with `htpasswd -nB USER`"
)]
pub struct HtpasswdError(usize);

/// Users and the hashes of their passwords.
pub struct Htpasswd(BTreeMap<String, Hash>);

enum Hash {
    Bcrypt(String),
    ShaCrypt(String),
    Md5Crypt {
        magic: String,
        salt: String,
        sum: String,
    },
    Sha1 {
        sum: Vec<u8>,
        salt: Vec<u8>,
    },
}

impl Htpasswd {
    /// Skips empty lines and comments. The first line of a user applies.
    ///
    /// # Errors
    /// A line has no supported hash.
    pub fn parse(file: &[u8]) -> Result<Self, HtpasswdError> {
        let (text, mut users) = (String::from_utf8_lossy(file), BTreeMap::new());
        let lines = text.lines().map(trim_input).zip(1..);
        for (line, number) in lines.filter(|it| !it.0.is_empty() && !it.0.starts_with('#')) {
            let mut fields = line.split(':');
            let entry = fields.next().zip(fields.next().and_then(Hash::parse));
            let (user, hash) = entry.ok_or(HtpasswdError(number))?;
            users.entry(user.to_owned()).or_insert(hash);
        }
        Ok(Self(users))
    }

    /// Checks a password, which can block for a second. An unknown user also costs a hash.
    pub fn verify(&self, user: &str, password: &[u8]) -> bool {
        let known = self.0.get(user);
        let hash = known.or_else(|| self.0.values().next());
        let matches =
            password.len() <= MAX_PASSWORD_BYTES && hash.is_some_and(|it| it.matches(password));
        std::hint::black_box(matches) && known.is_some()
    }
}

impl Hash {
    fn parse(text: &str) -> Option<Self> {
        if let Some(encoded) = text
            .strip_prefix("{SHA}")
            .or_else(|| text.strip_prefix("{SSHA}"))
        {
            let bytes = STANDARD.decode(encoded).ok()?;
            let (sum, salt) = bytes.split_at_checked(20)?;
            return Some(Self::Sha1 {
                sum: sum.to_vec(),
                salt: salt.to_vec(),
            });
        }
        let fields: Vec<_> = text.strip_prefix('$')?.split('$').collect();
        let length = fields
            .last()
            .filter(|sum| sum.bytes().all(|it| CRYPT_DIGITS.contains(&it)))?
            .len();
        match (fields.as_slice(), length) {
            (["2a" | "2b" | "2y", cost, _], 53) => {
                let cost: u32 = cost.parse().ok()?;
                (4..=MAX_BCRYPT_COST)
                    .contains(&cost)
                    .then(|| Self::Bcrypt(text.to_owned()))
            }
            ([id @ ("1" | "apr1"), salt, sum], 22) if salt.len() <= 8 => Some(Self::Md5Crypt {
                magic: format!("${id}$"),
                salt: (*salt).to_owned(),
                sum: (*sum).to_owned(),
            }),
            (["5", salt, _], 43) | (["6", salt, _], 86) if !salt.contains('=') => {
                Some(Self::ShaCrypt(text.to_owned()))
            }
            (["5", rounds, _, _], 43) | (["6", rounds, _, _], 86) => {
                let rounds: u32 = rounds.strip_prefix("rounds=")?.parse().ok()?;
                (rounds <= MAX_SHA_ROUNDS).then(|| Self::ShaCrypt(text.to_owned()))
            }
            _ => None,
        }
    }

    fn matches(&self, password: &[u8]) -> bool {
        match self {
            Self::Bcrypt(hash) => bcrypt::verify(password, hash).unwrap_or(false),
            Self::ShaCrypt(hash) => {
                PasswordVerifier::<str>::verify_password(&ShaCrypt::default(), password, hash)
                    .is_ok()
            }
            Self::Md5Crypt { magic, salt, sum } => {
                md5_crypt(magic.as_bytes(), salt.as_bytes(), password)
                    .ct_eq(sum.as_bytes())
                    .into()
            }
            Self::Sha1 { sum, salt } => {
                let actual = digest(
                    &SHA1_FOR_LEGACY_USE_ONLY,
                    &[password, salt.as_slice()].concat(),
                );
                actual.as_ref().ct_eq(sum.as_slice()).into()
            }
        }
    }
}

/// The encoded checksum of md5-crypt, the default of `htpasswd`.
fn md5_crypt(magic: &[u8], salt: &[u8], password: &[u8]) -> Vec<u8> {
    /// The bytes of the digest, in the order of their encoding.
    const ORDER: [usize; 16] = [12, 6, 0, 13, 7, 1, 14, 8, 2, 15, 9, 3, 5, 10, 4, 11];
    let md5 = |parts: &[&[u8]]| Md5::digest(parts.concat()).to_vec();
    let length = password.len();
    let mut filler: Vec<u8> = md5(&[password, salt, password])
        .into_iter()
        .cycle()
        .take(length)
        .collect();
    let initial = password.first().copied().unwrap_or(0);
    let bits = 0..usize::BITS - length.leading_zeros();
    filler.extend(bits.map(|bit| if (length >> bit) & 1 == 1 { 0 } else { initial }));
    let sum = (0..1000).fold(md5(&[password, magic, salt, &filler]), |sum, round: i32| {
        let (head, tail) = if round % 2 == 1 {
            (password, sum.as_slice())
        } else {
            (sum.as_slice(), password)
        };
        let salt: &[u8] = if round % 3 == 0 { &[] } else { salt };
        let password: &[u8] = if round % 7 == 0 { &[] } else { password };
        md5(&[head, salt, password, tail])
    });
    let number = u128::from_le_bytes(ORDER.map(|at| sum.get(at).copied().unwrap_or(0)));
    (0..22_u32)
        .filter_map(|at| {
            CRYPT_DIGITS
                .get(((number >> (6 * at)) & 63) as usize)
                .copied()
        })
        .collect()
}
