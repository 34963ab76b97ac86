#!/bin/sh
# Usage: unshare --map-root-user --mount sh emulate.sh QEMU LIBRARY_PREFIX COMMAND...
# Runs a command that can start arm64 programs. The binfmt_misc table belongs to the new user
# namespace, so the host's does not change.
set -eu
table=/proc/sys/fs/binfmt_misc
if grep -q 4294967295 /proc/self/uid_map || ! mount -t binfmt_misc none $table; then
    echo "emulation needs a user namespace of its own, and Linux 6.7 or later" >&2
    exit 1
fi
# A 64-bit, little-endian ELF executable or shared object for machine 0xb7.
magic='\x7fELF\x02\x01\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x02\x00\xb7\x00'
mask='\xff\xff\xff\xff\xff\xff\xff\x00\xff\xff\xff\xff\xff\xff\xff\xff\xfe\xff\xff\xff'
# The prefix is an argument, because Kelson clears the environment of its children.
interpreter=$(mktemp)
trap 'rm -f "$interpreter"' EXIT
cat >"$interpreter" <<END
#!/bin/sh
file=\$1 name=\$2
shift 2
exec '$1' -L '$2' -0 "\$name" "\$file" "\$@"
END
chmod +x "$interpreter"
printf '%s' ":arm64:M::$magic:$mask:$interpreter:P" >$table/register
shift 2
"$@"
