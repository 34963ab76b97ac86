//! Tells whether a URL names a local repository.

use super::git::GitSource;

impl GitSource {
    /// Whether a URL is the path of this repository or the address of one of its remotes, in any
    /// protocol.
    pub(crate) fn is_at(&self, url: &str) -> bool {
        let path = std::path::Path::new(url.strip_prefix("file://").unwrap_or(url));
        let own = [self.work_dir(), Some(self.common_dir())];
        if let (true, Ok(path)) = (path.is_absolute(), path.canonicalize())
            && own
                .into_iter()
                .flatten()
                .any(|it| it.canonicalize().is_ok_and(|it| it == path))
        {
            return true;
        }
        let is_remote = self.read(|repository| {
            let mut is_found = false;
            if let Ok(config) = repository.config()
                && let Ok(mut entries) = config.entries(Some(r"^remote\..*\.url$"))
            {
                while let Some(Ok(entry)) = entries.next() {
                    let value = entry.has_value().then(|| entry.value_bytes());
                    let remote = String::from_utf8_lossy(value.unwrap_or_default());
                    is_found |= location(&remote) == location(url);
                }
            }
            Ok(is_found)
        });
        is_remote.unwrap_or(false)
    }
}

/// The host and path of a URL, which its HTTPS and SSH forms share.
fn location(url: &str) -> (String, &str) {
    let (authority, path) = match url.split_once("://") {
        Some((_, rest)) => rest.split_once('/').unwrap_or((rest, "")),
        None => url.split_once(':').unwrap_or(("", url)),
    };
    let address = authority.rsplit('@').next().unwrap_or_default();
    let host = address.rsplit_once(':').map_or(address, |it| it.0);
    let path = path.trim_matches('/');
    (
        host.to_ascii_lowercase(),
        path.strip_suffix(".git").unwrap_or(path),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_forms_of_a_url_have_one_location() {
        let expected = location("https://git.test/team/shop");
        for url in [
            "https://Git.test/team/shop.git/",
            "git@git.test:team/shop.git",
            "ssh://git@git.test:2222/team/shop",
        ] {
            assert_eq!(location(url), expected, "{url}");
        }
        assert_ne!(location("https://git.test/team/shop-ui"), expected);
        assert_eq!(location("file:///srv/shop"), location("/srv/shop.git"));
    }
}
