#!/bin/sh -e
ln -sf /dev/stdout /var/log/nginx/access.log
ln -sf /dev/stderr /var/log/nginx/error.log
cat >/entrypoint <<'END'
#!/bin/sh
exec "$@" -g 'daemon off;'
END
