//! The entry point and the system calls, for x86-64 and AArch64.

use core::arch::{asm, global_asm};

#[cfg(target_arch = "x86_64")]
global_asm!(".globl _start", "_start:", "mov rdi, rsp", "call {}", sym crate::start);
#[cfg(target_arch = "aarch64")]
global_asm!(".globl _start", ".balign 4", "_start:", "mov x0, sp", "bl {}", sym crate::start);

const fn number(x86_64: isize, aarch64: isize) -> isize {
    if cfg!(target_arch = "x86_64") {
        x86_64
    } else {
        aarch64
    }
}

/// A system call.
pub(crate) enum Call {
    Clone = number(56, 220),
    Dup3 = number(292, 24),
    Execve = number(59, 221),
    Exit = number(231, 94),
    Ioctl = number(16, 29),
    Kill = number(62, 129),
    Openat = number(257, 56),
    Pipe2 = number(293, 59),
    Prctl = number(157, 167),
    Setsid = number(112, 157),
    Sigprocmask = number(14, 135),
    Sigtimedwait = number(128, 137),
    Wait4 = number(61, 260),
    Write = number(1, 64),
}

/// Makes a system call. The error is its `errno`. Addresses among the arguments must be valid.
pub(crate) unsafe fn call(which: Call, [a, b, c, d]: [usize; 4]) -> Result<usize, usize> {
    let result: usize;
    unsafe {
        #[cfg(target_arch = "x86_64")]
        asm!(
            "syscall", inlateout("rax") which as usize => result,
            in("rdi") a, in("rsi") b, in("rdx") c, in("r10") d, out("rcx") _, out("r11") _,
        );
        #[cfg(target_arch = "aarch64")]
        asm!(
            "svc 0", in("x8") which as usize,
            inlateout("x0") a => result, in("x1") b, in("x2") c, in("x3") d,
        );
    }
    match result.wrapping_neg() {
        errno @ 1..4096 => Err(errno),
        _ => Ok(result),
    }
}
