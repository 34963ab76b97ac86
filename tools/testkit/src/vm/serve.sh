#!/bin/sh
# Runs the host's commands in the guest, over the second serial port.
# A request is one line for `printf %b`. A reply is "STATUS LENGTH", a newline and the output.
exec </dev/ttyS1 >/dev/ttyS1
stty raw -echo 115200
echo 0 0
while IFS= read -r request; do
    sh -ec "$(printf %b "$request")" </dev/null >/run/command.out 2>&1
    status=$?
    length=$(wc -c </run/command.out)
    echo "$status $length"
    head -c "$length" /run/command.out
    rm /run/command.out
done
