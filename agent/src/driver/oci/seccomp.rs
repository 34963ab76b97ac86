//! The seccomp profile of containers: an allowlist of the system calls that applications use.
//!
//! Everything else fails with `EPERM`: mounts, namespaces, modules, keyrings, BPF, perf events,
//! io_uring, userfaultfd and setting the clock, unless an added capability needs the call. The
//! runtime ignores names that its architecture lacks.

use std::collections::BTreeSet;

use serde_json::{Value, json};

const FILES: &str = "access chdir chmod chown chroot close close_range copy_file_range creat dup \
    dup2 dup3 faccessat faccessat2 fadvise64 fallocate fchdir fchmod fchmodat fchmodat2 fchown \
    fchownat fcntl fdatasync flock fstat fstatfs fsync ftruncate futimesat getcwd getdents \
    getdents64 ioctl lchown link linkat lseek lstat mkdir mkdirat mknod mknodat name_to_handle_at \
    newfstatat open openat openat2 pread64 preadv preadv2 pwrite64 pwritev pwritev2 read \
    readahead readlink readlinkat readv rename renameat renameat2 rmdir sendfile stat statfs \
    statx symlink symlinkat sync sync_file_range syncfs truncate umask unlink unlinkat utime \
    utimensat utimes write writev cachestat";
const ATTRIBUTES: &str = "getxattr lgetxattr fgetxattr setxattr lsetxattr fsetxattr listxattr \
    llistxattr flistxattr removexattr lremovexattr fremovexattr";
const EVENTS: &str = "poll ppoll select pselect6 epoll_create epoll_create1 epoll_ctl epoll_wait \
    epoll_pwait epoll_pwait2 eventfd eventfd2 inotify_init inotify_init1 inotify_add_watch \
    inotify_rm_watch io_setup io_submit io_getevents io_pgetevents io_cancel io_destroy";
const MEMORY: &str = "brk mmap munmap mremap mprotect madvise mincore msync mlock mlock2 mlockall \
    munlock munlockall membarrier memfd_create memfd_secret mseal map_shadow_stack pkey_alloc \
    pkey_free pkey_mprotect remap_file_pages get_mempolicy set_mempolicy mbind";
const PROCESSES: &str = "fork vfork execve execveat exit exit_group wait4 waitid getpid getppid \
    gettid getpgid getpgrp setpgid getsid setsid prctl arch_prctl set_tid_address rseq getrlimit \
    setrlimit prlimit64 getrusage pidfd_open process_mrelease ptrace process_vm_readv \
    process_vm_writev uname sysinfo getcpu getrandom riscv_flush_icache riscv_hwprobe";
const SCHEDULING: &str = "futex futex_wait futex_waitv futex_wake futex_requeue get_robust_list \
    set_robust_list getpriority setpriority ioprio_get ioprio_set sched_yield sched_getaffinity \
    sched_setaffinity sched_getattr sched_setattr sched_getparam sched_setparam \
    sched_getscheduler sched_setscheduler sched_get_priority_min sched_get_priority_max \
    sched_rr_get_interval";
const CREDENTIALS: &str = "getuid geteuid getresuid setuid setreuid setresuid setfsuid getgid \
    getegid getresgid setgid setregid setresgid setfsgid getgroups setgroups capget capset \
    seccomp landlock_create_ruleset landlock_add_rule landlock_restrict_self";
const SIGNALS: &str = "kill tkill tgkill pidfd_send_signal pause restart_syscall sigaltstack \
    signalfd signalfd4 rt_sigaction rt_sigprocmask rt_sigpending rt_sigsuspend rt_sigtimedwait \
    rt_sigqueueinfo rt_tgsigqueueinfo rt_sigreturn";
const TIME: &str = "time times gettimeofday clock_gettime clock_getres adjtimex clock_adjtime \
    nanosleep clock_nanosleep alarm getitimer setitimer timer_create timer_settime timer_gettime \
    timer_getoverrun timer_delete timerfd_create timerfd_settime timerfd_gettime";
const COMMUNICATION: &str = "socketpair bind listen accept accept4 connect shutdown getsockname \
    getpeername getsockopt setsockopt sendto sendmsg sendmmsg recvfrom recvmsg recvmmsg pipe \
    pipe2 splice tee vmsplice shmget shmat shmdt shmctl semget semop semtimedop semctl msgget \
    msgsnd msgrcv msgctl mq_open mq_unlink mq_timedsend mq_timedreceive mq_notify mq_getsetattr";

/// The calls without which a capability would be useless.
const BY_CAPABILITY: [(&str, &str); 13] = [
    ("BPF", "bpf"),
    ("DAC_READ_SEARCH", "open_by_handle_at"),
    ("PERFMON", "perf_event_open"),
    ("SYSLOG", "syslog"),
    (
        "SYS_ADMIN",
        "clone clone3 unshare setns mount umount2 pivot_root open_tree move_mount mount_setattr \
         fsopen fspick fsconfig fsmount quotactl sethostname setdomainname fanotify_init \
         fanotify_mark bpf perf_event_open syslog",
    ),
    ("SYS_BOOT", "reboot"),
    ("SYS_MODULE", "init_module finit_module delete_module"),
    ("SYS_NICE", "migrate_pages move_pages"),
    ("SYS_PACCT", "acct"),
    ("SYS_PTRACE", "kcmp pidfd_getfd process_madvise"),
    ("SYS_RAWIO", "iopl ioperm"),
    ("SYS_TIME", "settimeofday clock_settime"),
    ("SYS_TTY_CONFIG", "vhangup"),
];

/// The `CLONE_NEW*` flags.
const NEW_NAMESPACES: u64 = 0x7E02_0000;
/// Unix, IPv4, IPv6, netlink and packet sockets.
const SOCKET_FAMILIES: [u64; 5] = [1, 2, 10, 16, 17];
/// The default personality, and the query for the current one.
const PERSONALITIES: [u64; 2] = [0, 0xFFFF_FFFF];

/// The `linux.seccomp` object.
pub(super) fn profile(capabilities: &[&str]) -> Value {
    let groups = [
        FILES,
        ATTRIBUTES,
        EVENTS,
        MEMORY,
        PROCESSES,
        SCHEDULING,
        CREDENTIALS,
        SIGNALS,
        TIME,
        COMMUNICATION,
    ];
    let added = BY_CAPABILITY
        .iter()
        .filter(|it| capabilities.contains(&it.0));
    let names: BTreeSet<&str> = groups
        .iter()
        .chain(added.map(|it| &it.1))
        .flat_map(|it| it.split_whitespace())
        .collect();
    let allow_if = |name: &str, operator: &str, value: u64| {
        let argument = json!({"index": 0, "op": operator, "value": value, "valueTwo": 0});
        json!({"names": [name], "action": "SCMP_ACT_ALLOW", "args": [argument]})
    };
    // Its flags are behind a pointer. C libraries fall back to `clone` on this error.
    let unimplemented = rustix::io::Errno::NOSYS.raw_os_error();
    let mut rules = vec![
        json!({"names": ["clone3"], "action": "SCMP_ACT_ERRNO", "errnoRet": unimplemented}),
        allow_if("clone", "SCMP_CMP_MASKED_EQ", NEW_NAMESPACES),
    ];
    if names.contains("clone") {
        rules.clear();
    }
    rules.extend(SOCKET_FAMILIES.map(|it| allow_if("socket", "SCMP_CMP_EQ", it)));
    rules.extend(PERSONALITIES.map(|it| allow_if("personality", "SCMP_CMP_EQ", it)));
    rules.push(json!({"names": names, "action": "SCMP_ACT_ALLOW"}));
    // With the architecture named, runc answers calls newer than all of these with `ENOSYS`.
    let architectures: &[&str] = match std::env::consts::ARCH {
        "x86_64" => &["SCMP_ARCH_X86_64"],
        "aarch64" => &["SCMP_ARCH_AARCH64"],
        _ => &[],
    };
    json!({"defaultAction": "SCMP_ACT_ERRNO", "architectures": architectures, "syscalls": rules})
}
