#!/bin/sh -e
useradd -rU -u 999 -d /var/lib/rabbitmq rabbitmq
install -d -o rabbitmq -g rabbitmq /var/lib/rabbitmq /var/log/rabbitmq
rm /usr/sbin/rabbitmq*
ln -s /usr/lib/rabbitmq/bin/* /usr/sbin/
cat >/entrypoint <<'END'
#!/bin/sh
exec "$@"
END
