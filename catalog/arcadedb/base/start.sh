#!/bin/bash
# Compiles the launcher, once per version and volume, and runs it.
set -euo pipefail

classes=data/classes/$(cat ./*.java ./*.lock | sha256sum | cut -c1-16)
if [[ ! -d $classes ]]; then
  rm -rf data/classes
  java/bin/javac -J-XX:TieredStopAtLevel=1 -J-XX:+UseSerialGC -proc:none -cp 'lib/*' -d data/classes/new ./*.java
  sync data/classes/new/*
  mv data/classes/new "$classes"
fi

DOMAIN=$NAME.$(tr / '\n' <<<"$KELSON_NAMESPACE" | tac | paste -sd.).kelson-task.internal
export DOMAIN
echo handlers=java.util.logging.ConsoleHandler >logging.properties
read -ra options <<<"$JVM_OPTIONS"
exec java/bin/java "-Xmx$(($(numfmt --from=auto "$MEMORY") / 2048))k" -XX:+ExitOnOutOfMemoryError \
  --add-exports java.management/sun.management=ALL-UNNAMED \
  --add-opens java.base/java.util.concurrent.atomic=ALL-UNNAMED \
  --add-opens java.base/java.nio.channels.spi=ALL-UNNAMED \
  --add-opens java.base/java.lang=ALL-UNNAMED \
  -Djava.util.logging.config.file=logging.properties -Dsun.net.inetaddr.negative.ttl=0 \
  -Darcadedb.server.mode=production -Darcadedb.server.rootPath="$PWD/data" -Darcadedb.txWalFlush=1 \
  "${options[@]}" -cp "$classes:lib/*" Server
