#!/bin/sh -e
useradd -rU -u 999 redis
install -d -o redis -g redis /data
cat >/entrypoint <<'END'
#!/bin/sh
exec setpriv --reuid redis --regid redis --init-groups "$@" --dir /data --protected-mode no
END
