#!/usr/bin/env bash
# Fails if the primary reports a problem with its archive. The Stateful reports a missing primary.
[[ $ARCHIVE_URL ]] || exit 0
zone=$(echo "$KELSON_NAMESPACE" | tr / '\n' | tac | paste -sd .)
exec 3<>"/dev/tcp/primary.$NAME.$zone.kelson-task.internal/9187" || exit 0
printf 'GET /archive HTTP/1.0\r\n\r\n' >&3
! timeout 10 sed -n 's/^problem: //p' <&3 | grep .
