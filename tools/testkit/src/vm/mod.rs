//! A Debian virtual machine with systemd and cgroup v2, for tests that must own a whole host.
//!
//! QEMU emulates the CPU, so it needs no KVM, and the guest has no network device. QEMU, Linux and
//! the guest's packages come from the host's apt sources and are cached in `target/vm`; nothing is
//! installed on the host, which must be Debian on x86-64.
//!
//! Emulation is slow: share one boot between scenarios, and do not compile WebAssembly in the
//! guest. Start at [`Vm::builder`].

mod guest;
mod image;

pub use guest::{Vm, is_guest};
pub use image::VmBuilder;
