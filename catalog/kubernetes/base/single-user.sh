#!/usr/bin/env bash
# Adapts the container runtime to a user namespace that has one user and one group.
# Usage: single-user.sh COMMAND [ARGUMENT...], or as a link named runc
set -euo pipefail

if [[ ${0##*/} == runc ]]; then
    # Terminals cannot belong to the group tty, and a read-only mount must keep the flags of the
    # task's directory.
    if [[ $* =~ \ create\ --bundle\ ([^ ]+) ]]; then
        sed -i 's/"mode=0620","gid=5"/"mode=0620"/; s/"rbind",\("r[a-z]*",\)\?"ro"/&,"nosuid","nodev"/g' \
            "${BASH_REMATCH[1]}/config.json"
    fi
    exec /run/node/runtime/usr/sbin/runc "$@"
fi

# Images name other owners and users, which Linux would reject. A seccomp filter makes the x86-64
# system calls that set them succeed without effect.
exec perl -e '
    my @owners = (92, 93, 94, 260);                  # chown, fchown, lchown, fchownat
    my @users = (105, 106, 113, 114, 116, 117, 119); # set{,re,res}{uid,gid}, setgroups
    my ($load, $equals, $return, $allow, $succeed) = (0x20, 0x15, 0x06, 0x7fff0000, 0x50000);
    my ($number, $architecture, $x86_64, $prctl, $set_seccomp, $filter_mode) = (0, 4, 0xc000003e, 157, 22, 2);
    my $filter = pack "(SCCL)*",
        $load, 0, 0, $architecture, $equals, 1, 0, $x86_64, $return, 0, 0, $allow,
        $load, 0, 0, $number,
        (map { ($equals, 0, 1, $_, $return, 0, 0, $succeed) } @owners, @users),
        $return, 0, 0, $allow;
    my $program = pack "S x6 P", length($filter) / 8, $filter;
    syscall($prctl, $set_seccomp, $filter_mode, $program) == 0 or die "cannot install a seccomp filter: $!\n";
    exec @ARGV or die "cannot run $ARGV[0]: $!\n"' "$@"
