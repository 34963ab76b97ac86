//! Serves a member's web UI, with the certificate for browsers and the OIDC client secret.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use kelson_kernel::{Kernel, MemberTrust, api};
use kelson_reconciler_core::manifest::decode_text;
use kelson_trust::{Listener, Secret, ServerCertificate, ServerTls};
use serde::{Deserialize, Serialize};

use super::saved_flags::parse_absolute;
use crate::ui_server::{Bundle, OidcClient, member_routes};

static BUNDLE: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/ui_bundle.rs"));

const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// The web UI flags of `kelson kernel`.
#[derive(Debug, Clone, Default, Args, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct WebUiFlags {
    /// PEM certificate chain to serve for the host names that it covers, reloaded when it changes
    #[arg(long, value_name = "FILE", value_parser = parse_absolute)]
    ui_certificate: Option<PathBuf>,
    /// PEM private key of that certificate [default: in the certificate file]
    #[arg(long, requires = "ui_certificate", value_name = "FILE", value_parser = parse_absolute)]
    ui_key: Option<PathBuf>,
    /// OIDC client secret for web UI logins [default: none, as a public client]
    #[arg(long, value_name = "FILE", value_parser = parse_absolute)]
    oidc_client_secret_file: Option<PathBuf>,
}

/// Settings that were checked before the member started.
pub(super) struct WebUi {
    certificate: Option<CertificateFiles>,
    client_secret: Option<Secret>,
}

impl WebUiFlags {
    /// Fills in omitted flags. A saved key belongs to the saved certificate.
    pub(super) fn or(self, saved: Self) -> Self {
        Self {
            ui_key: self
                .ui_key
                .or(saved.ui_key.filter(|_| self.ui_certificate.is_none())),
            ui_certificate: self.ui_certificate.or(saved.ui_certificate),
            oidc_client_secret_file: self
                .oidc_client_secret_file
                .or(saved.oidc_client_secret_file),
        }
    }

    /// Reads the files. `tls` is `None` for a development kernel.
    pub(super) async fn load(&self, tls: Option<&ServerTls>) -> Result<WebUi> {
        let mut ui = WebUi {
            certificate: None,
            client_secret: None,
        };
        if let Some(chain) = self.ui_certificate.clone() {
            let tls = tls.context("--ui-certificate needs TLS: run `kelson kernel init` first")?;
            let files = CertificateFiles {
                chain,
                key: self.ui_key.clone(),
                tls: tls.clone(),
            };
            files.install().await?;
            ui.certificate = Some(files);
        }
        if let Some(file) = &self.oidc_client_secret_file {
            let secret = read(file).await?;
            ensure!(
                !secret.expose().is_empty(),
                "the client secret file {} is empty",
                file.display()
            );
            ui.client_secret = Some(secret);
        }
        Ok(ui)
    }
}

impl WebUi {
    /// Serves the API and the UI until `shutdown` completes.
    pub(super) async fn serve(
        self,
        kernel: Kernel,
        listener: Listener,
        trust: Option<MemberTrust>,
        repositories: api::Repositories,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> std::io::Result<()> {
        let bundle = match std::env::var_os("KELSON_UI_DIR").filter(|it| !it.is_empty()) {
            Some(directory) => Bundle::Directory(directory.into()),
            None => Bundle::Embedded(BUNDLE),
        };
        let member = kernel.clone();
        let routes = member_routes(bundle, move || {
            member.state().provider.as_ref().map(|provider| OidcClient {
                issuer: provider.issuer.clone(),
                id: provider.audience.clone(),
                secret: self.client_secret.clone(),
            })
        });
        let mut reloading = tokio::task::JoinSet::new();
        if let Some(files) = self.certificate {
            reloading.spawn(files.reload());
        }
        api::serve_with_ui(kernel, listener, trust, routes, repositories, shutdown).await
    }
}

struct CertificateFiles {
    chain: PathBuf,
    key: Option<PathBuf>,
    tls: ServerTls,
}

impl CertificateFiles {
    async fn install(&self) -> Result<()> {
        let mut pem = read(&self.chain).await?;
        if let Some(key) = &self.key {
            let key = read(key).await?;
            pem = Secret::new([pem.expose(), key.expose()].join("\n"));
        }
        let certificate = ServerCertificate::from_pem(pem.expose().as_bytes())
            .with_context(|| format!("cannot use --ui-certificate {}", self.chain.display()))?;
        self.tls.set_public_certificate(certificate);
        Ok(())
    }

    /// Keeps the last valid certificate while a renewal has replaced only one of the files.
    async fn reload(self) {
        let mut reported = None;
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let failure = self.install().await.err().map(|error| format!("{error:#}"));
            if let Some(error) = &failure
                && failure != reported
            {
                tracing::warn!(%error, "still serving the previous UI certificate");
            }
            reported = failure;
        }
    }
}

async fn read(file: &Path) -> Result<Secret> {
    let failed = || format!("cannot read {}", file.display());
    let bytes = tokio::fs::read(file).await.with_context(failed)?;
    Ok(Secret::new(
        decode_text(&bytes).with_context(failed)?.trim(),
    ))
}
