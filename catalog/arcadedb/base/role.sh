#!/bin/bash
# Prints the member's role, which is the body of /ready.
set -eu
exec 3<>"/dev/tcp/$HOST/$PORT_STATUS"
printf 'GET /ready HTTP/1.0\r\n\r\n' >&3
while read -r line <&3 && [[ $line != $'\r' ]]; do :; done
read -r line <&3
echo "$line"
