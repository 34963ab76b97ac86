//! An agent's cache of layers and artifacts.
//!
//! | Path | Content |
//! |---|---|
//! | `content/NAME/fs` | An unpacked layer, or an artifact's file |
//! | `content/NAME/entry.json`, `synced` | Its size and boot ID; the proof that it is on disk |
//! | `content/NAME/from-*` | The origins that have delivered this content |
//! | `content/NAME/implicit-directories` | The directories for which a layer has no entry |
//! | `images/*` | Configuration and layers, per image and, if it is private, per namespace |
//! | `manifests/*` | Manifests, per server |
//! | `partial/*` | The start of interrupted layers, per server |
//! | `leases/*` | The layers that a container uses |
//! | `tmp/` | Unfinished downloads and deletions; emptied at the first use |

pub(crate) mod artifact;
pub(crate) mod cache;
mod garbage;
pub(crate) mod image;
mod jobs;
mod layer;
pub(crate) mod owners;
mod parents;
mod partial;
pub(crate) mod progress;
pub(crate) mod pull;
