#!/bin/sh -e
# What the maintainer scripts of the base packages would have done.
cp /usr/share/base-passwd/passwd.master /etc/passwd
cp /usr/share/base-passwd/group.master /etc/group
ln -s mawk /usr/bin/awk
rm -rf /var/run
ln -s /run /var/run
ldconfig
