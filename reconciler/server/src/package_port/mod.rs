//! Connects the kernel's `/v1/packages` routes to the built-in catalog and the repositories.

mod install;
mod port;
mod target;
mod views;
