#!/bin/sh
# Waits until every volume has two copies again.
until kelson exec "$KELSON_PACKAGE_NAME.100" -- bash seaweedfs.sh shell volume.list |
    grep -io 'volume id:[0-9]*' | sort | uniq -c | awk '$1 < 2 { short = 1 } END { exit short || !NR }'; do
    sleep 5
done
