//! Support for container tests: an isolated network, a registry, images and mock servers.

mod image;
mod mock_server;
mod namespace;
mod registry;
mod tools;

pub use image::{ImageBuilder, Pushed};
pub use mock_server::{MockServer, Request, Response};
pub use namespace::{enter, isolate_process, share_checkout};
pub use registry::Registry;
pub use tools::{PACKAGES, path, tool};
