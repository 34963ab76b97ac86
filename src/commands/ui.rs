//! `kelson ui`: opens the web UI in a browser, logged in with the CLI's credentials.

use std::io::Write as _;
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result};
use clap::Args;
use kelson_trust::Secret;
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::net::TcpListener;

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Format, emit, eprint_line, json_line, to_yaml};
use crate::ui_server::Proxy;

/// The arguments of `ui`.
#[derive(Debug, Args)]
pub(crate) struct Ui {
    /// Print the link without opening a browser
    #[arg(long)]
    no_browser: bool,
    /// Loopback port of the proxy to a TLS cluster; 0 picks a free port
    #[arg(long, default_value_t = 0)]
    port: u16,
}

pub(crate) async fn run(arguments: &Ui, context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    client.get("/v1/info", &[]).await?;
    client.get("/ui/auth/methods", &[]).await.map_err(|error| {
        Failure::new(
            error.kind.into(),
            format!("the cluster does not serve the web UI: {error}"),
        )
        .with_hint("upgrade its members")
    })?;
    let address = client.address();
    let page = match context.explicit_namespace_filter()? {
        Some(namespace) => format!("/ui/?namespace={namespace}"),
        None => "/ui/".to_owned(),
    };
    let format = context.format();
    if !address.dialer().is_secure() {
        let url = format!("http://{}{page}", address.authority());
        print_url(format, &url)?;
        if !arguments.no_browser {
            open_browser(&url);
        }
        return Ok(Exit::Success);
    }

    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, arguments.port)).await;
    let listener = listener.with_context(|| format!("cannot listen on port {}", arguments.port))?;
    let local = listener.local_addr()?;
    let link = move |code: &Secret| format!("http://{local}{page}#login={}", code.expose());
    let code = Secret::random::<16>()?;
    let first = link(&code);
    let proxy = Proxy::new(address.clone(), code, move |code| {
        eprint_line("a browser logged in; this link logs in another one:");
        if let Err(error) = print_url(format, &link(code)) {
            eprint_line(&format!("cannot print the link: {error}"));
        }
    })?;
    eprint_line(&format!(
        "proxying {address} with your credentials until Ctrl-C; this link works once:"
    ));
    print_url(format, &first)?;
    let redirect = (!arguments.no_browser)
        .then(|| redirect_to(&first))
        .transpose()?;
    if let Some(file) = &redirect {
        open_browser(&format!("file://{}", file.path().display()));
    }
    proxy.serve(listener).await?;
    Ok(Exit::Success)
}

fn print_url(format: Format, url: &str) -> Result<()> {
    match format {
        Format::Json => emit(&json_line(&json!({"url": url}))?),
        Format::Yaml => emit(&format!("---\n{}", to_yaml(&json!({"url": url}))?)),
        Format::Table | Format::Wide => emit(&format!("{url}\n")),
    }
}

/// A page that only this user can read. Every local user could read the link in the arguments of
/// the browser, and use it first.
fn redirect_to(link: &str) -> Result<NamedTempFile> {
    let file = tempfile::Builder::new()
        .prefix("kelson-ui-")
        .suffix(".html")
        .tempfile();
    let mut file = file.context("cannot write the login page; use --no-browser")?;
    write!(
        file,
        r#"<!doctype html><meta http-equiv="refresh" content="0;url={link}">"#
    )?;
    Ok(file)
}

fn open_browser(url: &str) {
    let browser = std::env::var("BROWSER").ok().filter(|it| !it.is_empty());
    let browser = browser.as_deref().unwrap_or("xdg-open");
    let mut command = Command::new(browser);
    command
        .arg(url)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    // In its own process group, the browser survives Ctrl-C.
    if let Err(error) = command.process_group(0).spawn() {
        eprint_line(&format!(
            "cannot start {browser}: {error}; open the link yourself, or set BROWSER"
        ));
    }
}
