#!/bin/bash
# unpack.sh APT_STATE PACKAGE...: unpacks packages and their dependencies into ./root.
set -euo pipefail
umask 022
export LC_ALL=C
state=$1
shift

mkdir -p "$state/lists/partial" archives/partial root/var/lib/dpkg/{info,updates}
# With an empty status file, apt also selects the packages that the host has installed.
apt=(-q -o "Dir::State=$state" -o Dir::State::status=/dev/null -o "Dir::Cache=$PWD"
    -o Dir::Cache::pkgcache=pkgcache.bin -o Debug::NoLocking=true)
apt-get "${apt[@]}" update

packages=()
linux=
for package in "$@"; do
    if [[ $package = linux-image-* ]]; then
        # Only the image behind the metapackage: its dependencies build an initramfs.
        linux=$(apt-cache "${apt[@]}" depends "$package" | sed -n 's/.*Depends: linux-image-//p')
        (cd archives && apt-get "${apt[@]}" download "linux-image-$linux")
    else
        packages+=("$package")
    fi
done
apt-get "${apt[@]}" install --yes --download-only --no-install-recommends "${packages[@]}"

for directory in bin sbin lib lib64; do
    mkdir -p "root/usr/$directory"
    ln -s "usr/$directory" "root/$directory"
done
for archive in archives/*.deb; do
    dpkg-deb --fsys-tarfile "$archive" | tar -xp -C root --keep-directory-symlink \
        --exclude=./usr/share/{doc,info,locale,man}
    # Lets `dpkg --install` in the guest check dependencies.
    printf '%s\nStatus: install ok installed\n\n' "$(dpkg-deb --field "$archive")" \
        >>root/var/lib/dpkg/status
    touch "root/var/lib/dpkg/info/$(dpkg-deb --field "$archive" Package).list"
done

# A bootable tree needs these results of maintainer scripts.
if [[ -n $linux ]]; then
    libraries=root/usr/lib/x86_64-linux-gnu
    "$libraries/ld-linux-x86-64.so.2" --library-path "$libraries" --argv0 depmod \
        root/usr/bin/kmod --basedir root "$linux"
    ln -s "boot/vmlinuz-$linux" root/vmlinuz
    ln -s mawk root/usr/bin/awk
    cp root/usr/share/base-passwd/passwd.master root/etc/passwd
    cp root/usr/share/base-passwd/group.master root/etc/group
    tr -d - </proc/sys/kernel/random/uuid >root/etc/machine-id
    echo '127.0.0.1 localhost' >root/etc/hosts
fi
