//! The static files under `/ui/`, with their caching, compression and Content Security Policy.

use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::get;
use flate2::Compression;
use flate2::bufread::GzEncoder;
use kelson_trust::Secret;
use tokio::sync::OnceCell;

use super::error::WebError;

const INDEX: &str = "index.html";
/// Vite puts a content hash into the name of each file in this folder.
const HASHED: &str = "assets/";
/// The placeholder that `ui/vite.config.ts` writes into the page.
const NONCE: &str = "KELSON_CSP_NONCE";
const POLICY: &str = "default-src 'none'; script-src 'self'; connect-src 'self'; img-src 'self'; \
    font-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// The built front end.
#[derive(Debug)]
pub(crate) enum Bundle {
    /// Relative paths and contents.
    Embedded(&'static [(&'static str, &'static [u8])]),
    /// A build on disk, which is read on every request.
    Directory(PathBuf),
}

struct Assets {
    bundle: Bundle,
    /// Each embedded file is compressed once, on first use.
    compressed: BTreeMap<&'static str, OnceCell<Bytes>>,
}

impl Bundle {
    pub(crate) fn into_routes(self) -> Router {
        let compressed = match &self {
            Self::Embedded(files) => files.iter().map(|it| (it.0, OnceCell::new())).collect(),
            Self::Directory(_) => BTreeMap::new(),
        };
        let redirect = get(async || Redirect::temporary("/ui/"));
        Router::new()
            .route("/", redirect.clone())
            .route("/ui", redirect)
            .route("/ui/", get(serve))
            .route("/ui/{*path}", get(serve))
            .with_state(Arc::new(Assets {
                bundle: self,
                compressed,
            }))
    }

    async fn read(&self, name: &str) -> Option<Bytes> {
        match self {
            Self::Embedded(files) => files.iter().find(|it| it.0 == name).map(|it| it.1.into()),
            Self::Directory(directory) => {
                let mut parts = Path::new(name).components();
                let is_inside = parts.all(|it| matches!(it, Component::Normal(_)));
                let file = is_inside.then(|| directory.join(name))?;
                tokio::fs::read(file).await.ok().map(Bytes::from)
            }
        }
    }
}

async fn serve(
    State(assets): State<Arc<Assets>>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, WebError> {
    let name = uri.path().strip_prefix("/ui/").unwrap_or_default();
    let response = match assets.bundle.read(name).await {
        Some(content) if name != INDEX => {
            let file = assets.file(name, content, accepts_gzip(&headers));
            file.await.map_err(WebError::unavailable)?
        }
        // A tab that was opened before an upgrade must not get HTML in place of a script.
        None if name.starts_with(HASHED) => StatusCode::NOT_FOUND.into_response(),
        Some(_) | None => assets.page().await?,
    };
    Ok(([(header::X_CONTENT_TYPE_OPTIONS, "nosniff")], response).into_response())
}

impl Assets {
    /// The one HTML page, which also answers every deep link.
    async fn page(&self) -> Result<Response, WebError> {
        let html = self.bundle.read(INDEX).await.ok_or_else(|| {
            WebError::unavailable("the web UI bundle has no index.html")
                .with_hint("run `npm run build` in ui/, or unset KELSON_UI_DIR")
        })?;
        // Only the terminal's style elements use the nonce. It does not allow scripts.
        let nonce = Secret::random::<16>().map_err(WebError::unavailable)?;
        let policy = format!("{POLICY}; style-src 'self' 'nonce-{}'", nonce.expose());
        let headers = [
            ("content-security-policy", policy.as_str()),
            ("cache-control", "no-store"),
            ("cross-origin-opener-policy", "same-origin"),
            ("referrer-policy", "same-origin"),
        ];
        let html = String::from_utf8_lossy(&html).replace(NONCE, nonce.expose());
        Ok((headers, Html(html)).into_response())
    }

    async fn file(&self, name: &str, content: Bytes, use_gzip: bool) -> io::Result<Response> {
        let caching = match name.starts_with(HASHED) {
            true => "public, max-age=31536000, immutable",
            false => "no-cache",
        };
        let media_type = media_type(name);
        let headers = [
            (header::CONTENT_TYPE, media_type),
            (header::CACHE_CONTROL, caching),
            (header::VARY, "accept-encoding"),
        ];
        if !use_gzip || !media_type.starts_with("text/") {
            return Ok((headers, content).into_response());
        }
        let content = match self.compressed.get(name) {
            Some(cached) => cached.get_or_try_init(|| gzip(content)).await?.clone(),
            None => gzip(content).await?,
        };
        Ok((headers, [(header::CONTENT_ENCODING, "gzip")], content).into_response())
    }
}

async fn gzip(content: Bytes) -> io::Result<Bytes> {
    let compress = move || {
        let mut compressed = Vec::new();
        GzEncoder::new(&*content, Compression::default()).read_to_end(&mut compressed)?;
        Ok(compressed.into())
    };
    tokio::task::spawn_blocking(compress).await?
}

fn accepts_gzip(headers: &HeaderMap) -> bool {
    let values = headers.get_all(header::ACCEPT_ENCODING).into_iter();
    let mut codings = values
        .filter_map(|it| it.to_str().ok())
        .flat_map(|it| it.split(','));
    codings.any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
        let is_positive = weight.contains(|digit| ('1'..='9').contains(&digit));
        name.trim().eq_ignore_ascii_case("gzip") && is_positive
    })
}

fn media_type(name: &str) -> &'static str {
    match name.rsplit('.').next().unwrap_or_default() {
        "js" => "text/javascript; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "txt" => "text/plain; charset=utf-8",
        "svg" => "image/svg+xml",
        "png" => "image/png",
        "woff2" => "font/woff2",
        _ => "application/octet-stream",
    }
}
