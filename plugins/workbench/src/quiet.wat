;; Answers `wasi_snapshot_preview1` inside a component, for runtimes that expect an operating system.
;; It imports no function, so that it may be called at any time: also in `cabi_realloc`, where a
;; component must not call out. Time and randomness are those of the call, as the SDK has told them.
(module
  (import "env" "memory" (memory 0))
  ;; In nanoseconds. Runtimes take a clock that says 0 for one that is broken.
  (global $steady (mut i64) (i64.const 1000000))
  (global $wall (mut i64) (i64.const 0))
  (global $random (mut i64) (i64.const 0))

  ;; Cluster time and wall time in ms, and the seed.
  (func (export "kelson_begin") (param $now i64) (param $wall i64) (param $seed i64)
    (local.set $now (i64.mul (local.get $now) (i64.const 1000000)))
    (if (i64.gt_u (local.get $now) (global.get $steady)) (then (global.set $steady (local.get $now))))
    (global.set $wall (i64.mul (local.get $wall) (i64.const 1000000)))
    (global.set $random (local.get $seed)))

  ;; Clock 0 is the wall's. The others creep, since collectors divide by the time that has passed.
  (func (export "clock_time_get") (param $clock i32) (param i64) (param $into i32) (result i32)
    (global.set $steady (i64.add (global.get $steady) (i64.const 1000)))
    (i64.store (local.get $into) (select (global.get $steady) (global.get $wall) (local.get $clock)))
    (i32.const 0))
  (func (export "clock_res_get") (param i32) (param $into i32) (result i32)
    (i64.store (local.get $into) (i64.const 1000000))
    (i32.const 0))

  ;; Whoever waits finds a millisecond gone, and nothing happened.
  (func (export "poll_oneoff") (param i32 i32 i32) (param $count i32) (result i32)
    (global.set $steady (i64.add (global.get $steady) (i64.const 1000000)))
    (i32.store (local.get $count) (i32.const 0))
    (i32.const 0))
  (func (export "sched_yield") (result i32) (i32.const 0))

  ;; The highest byte of each number of a linear congruential generator (Knuth's MMIX).
  (func (export "random_get") (param $at i32) (param $left i32) (result i32)
    (block $done (loop $next
      (br_if $done (i32.eqz (local.get $left)))
      (global.set $random (i64.add
        (i64.mul (global.get $random) (i64.const 6364136223846793005))
        (i64.const 1442695040888963407)))
      (i64.store8 (local.get $at) (i64.shr_u (global.get $random) (i64.const 56)))
      (local.set $at (i32.add (local.get $at) (i32.const 1)))
      (local.set $left (i32.sub (local.get $left) (i32.const 1)))
      (br $next)))
    (i32.const 0))

  ;; All is taken, and dropped.
  (func (export "fd_write") (param i32) (param $part i32) (param $left i32) (param $into i32) (result i32)
    (local $bytes i32)
    (block $done (loop $next
      (br_if $done (i32.eqz (local.get $left)))
      (local.set $bytes (i32.add (local.get $bytes) (i32.load offset=4 (local.get $part))))
      (local.set $part (i32.add (local.get $part) (i32.const 8)))
      (local.set $left (i32.sub (local.get $left) (i32.const 1)))
      (br $next)))
    (i32.store (local.get $into) (local.get $bytes))
    (i32.const 0))

  ;; No arguments, and no variables.
  (func $none (export "args_sizes_get") (param $count i32) (param $bytes i32) (result i32)
    (i32.store (local.get $count) (i32.const 0))
    (i32.store (local.get $bytes) (i32.const 0))
    (i32.const 0))
  (func (export "environ_sizes_get") (param i32 i32) (result i32) (call $none (local.get 0) (local.get 1)))
  (func (export "args_get") (param i32 i32) (result i32) (i32.const 0))
  (func (export "environ_get") (param i32 i32) (result i32) (i32.const 0))

  (func (export "proc_exit") (param i32) (unreachable))
  (func (export "proc_raise") (param i32) (result i32) (unreachable))

  ;; No files, and no sockets: 8 is EBADF.
  (func (export "fd_advise") (param i32 i64 i64 i32) (result i32) (i32.const 8))
  (func (export "fd_allocate") (param i32 i64 i64) (result i32) (i32.const 8))
  (func (export "fd_close") (param i32) (result i32) (i32.const 8))
  (func (export "fd_datasync") (param i32) (result i32) (i32.const 8))
  (func (export "fd_fdstat_get") (param i32 i32) (result i32) (i32.const 8))
  (func (export "fd_fdstat_set_flags") (param i32 i32) (result i32) (i32.const 8))
  (func (export "fd_fdstat_set_rights") (param i32 i64 i64) (result i32) (i32.const 8))
  (func (export "fd_filestat_get") (param i32 i32) (result i32) (i32.const 8))
  (func (export "fd_filestat_set_size") (param i32 i64) (result i32) (i32.const 8))
  (func (export "fd_filestat_set_times") (param i32 i64 i64 i32) (result i32) (i32.const 8))
  (func (export "fd_pread") (param i32 i32 i32 i64 i32) (result i32) (i32.const 8))
  (func (export "fd_prestat_get") (param i32 i32) (result i32) (i32.const 8))
  (func (export "fd_prestat_dir_name") (param i32 i32 i32) (result i32) (i32.const 8))
  (func (export "fd_pwrite") (param i32 i32 i32 i64 i32) (result i32) (i32.const 8))
  (func (export "fd_read") (param i32 i32 i32 i32) (result i32) (i32.const 8))
  (func (export "fd_readdir") (param i32 i32 i32 i64 i32) (result i32) (i32.const 8))
  (func (export "fd_renumber") (param i32 i32) (result i32) (i32.const 8))
  (func (export "fd_seek") (param i32 i64 i32 i32) (result i32) (i32.const 8))
  (func (export "fd_sync") (param i32) (result i32) (i32.const 8))
  (func (export "fd_tell") (param i32 i32) (result i32) (i32.const 8))
  (func (export "path_create_directory") (param i32 i32 i32) (result i32) (i32.const 8))
  (func (export "path_filestat_get") (param i32 i32 i32 i32 i32) (result i32) (i32.const 8))
  (func (export "path_filestat_set_times") (param i32 i32 i32 i32 i64 i64 i32) (result i32) (i32.const 8))
  (func (export "path_link") (param i32 i32 i32 i32 i32 i32 i32) (result i32) (i32.const 8))
  (func (export "path_open") (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32) (i32.const 8))
  (func (export "path_readlink") (param i32 i32 i32 i32 i32 i32) (result i32) (i32.const 8))
  (func (export "path_remove_directory") (param i32 i32 i32) (result i32) (i32.const 8))
  (func (export "path_rename") (param i32 i32 i32 i32 i32 i32) (result i32) (i32.const 8))
  (func (export "path_symlink") (param i32 i32 i32 i32 i32) (result i32) (i32.const 8))
  (func (export "path_unlink_file") (param i32 i32 i32) (result i32) (i32.const 8))
  (func (export "sock_accept") (param i32 i32 i32) (result i32) (i32.const 8))
  (func (export "sock_recv") (param i32 i32 i32 i32 i32 i32) (result i32) (i32.const 8))
  (func (export "sock_send") (param i32 i32 i32 i32 i32) (result i32) (i32.const 8))
  (func (export "sock_shutdown") (param i32 i32) (result i32) (i32.const 8))
)
