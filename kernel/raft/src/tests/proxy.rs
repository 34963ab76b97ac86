//! A TCP proxy that can block, delay or close the link between two members.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// How one direction treats its bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Flow {
    #[default]
    Pass,
    /// Bytes wait, like packets that are retransmitted until the link heals.
    Hold,
    Delay(Duration),
}

/// The condition of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LinkFault {
    /// From the caller.
    pub(super) up: Flow,
    /// To the caller.
    pub(super) down: Flow,
    /// Whether connections are closed and new ones refused.
    pub(super) is_cut: bool,
    /// Closes each connection after this many upstream bytes.
    pub(super) cut_after: Option<u64>,
}

impl LinkFault {
    pub(super) const DEFAULT: Self = Self {
        up: Flow::Pass,
        down: Flow::Pass,
        is_cut: false,
        cut_after: None,
    };
    pub(super) const BLOCKED: Self = Self {
        up: Flow::Hold,
        down: Flow::Hold,
        ..Self::DEFAULT
    };
}

impl Default for LinkFault {
    fn default() -> Self {
        Self::DEFAULT
    }
}

/// The proxy of one link. It stops with its runtime.
pub(super) struct Proxy {
    pub(super) address: SocketAddr,
    link: watch::Sender<LinkFault>,
    /// Upstream bytes over all connections.
    pub(super) bytes: Arc<AtomicU64>,
}

impl Proxy {
    pub(super) async fn start(target: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (link, ways) = watch::channel(LinkFault::default());
        let bytes = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&bytes);
        tokio::spawn(async move {
            while let Ok((inbound, _)) = listener.accept().await {
                let (ways, counted) = (ways.clone(), Arc::clone(&counted));
                if ways.borrow().is_cut {
                    continue;
                }
                tokio::spawn(connect(inbound, target, ways, counted));
            }
        });
        Self {
            address,
            link,
            bytes,
        }
    }

    pub(super) fn set(&self, link: LinkFault) {
        self.link.send_replace(link);
    }
}

async fn connect(
    inbound: TcpStream,
    target: SocketAddr,
    mut ways: watch::Receiver<LinkFault>,
    counted: Arc<AtomicU64>,
) {
    let Ok(outbound) = TcpStream::connect(target).await else {
        return;
    };
    inbound.set_nodelay(true).unwrap();
    outbound.set_nodelay(true).unwrap();
    let (in_read, in_write) = inbound.into_split();
    let (out_read, out_write) = outbound.into_split();
    let own = Arc::new(AtomicU64::new(0));
    let (up, down) = (ways.clone(), ways.clone());
    tokio::select! {
        _ = ways.wait_for(|link| link.is_cut) => {}
        () = pump(in_read, out_write, up, |link| link.up, Some((own, counted))) => {}
        () = pump(out_read, in_write, down, |link| link.down, None) => {}
    }
}

async fn pump(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut ways: watch::Receiver<LinkFault>,
    flow: fn(&LinkFault) -> Flow,
    counters: Option<(Arc<AtomicU64>, Arc<AtomicU64>)>,
) {
    let mut buffer = vec![0; 16 << 10];
    loop {
        let Ok(length @ 1..) = from.read(&mut buffer).await else {
            return;
        };
        let Ok(link) = ways
            .wait_for(|link| flow(link) != Flow::Hold)
            .await
            .map(|link| *link)
        else {
            return;
        };
        if let Flow::Delay(delay) = flow(&link) {
            tokio::time::sleep(delay).await;
        }
        if let Some((own, all)) = &counters {
            let bytes = u64::try_from(length).unwrap();
            all.fetch_add(bytes, Ordering::Relaxed);
            let passed = own.fetch_add(bytes, Ordering::Relaxed) + bytes;
            if link.cut_after.is_some_and(|limit| passed > limit) {
                return;
            }
        }
        if to.write_all(buffer.get(..length).unwrap()).await.is_err() {
            return;
        }
    }
}
