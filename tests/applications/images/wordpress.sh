#!/bin/sh -e
rm /usr/share/wordpress/wp-config.php
find -L /usr/share/wordpress -type l -exec rm {} +
mkdir -p /var/www
rm -rf /var/www/html
cp -rL /usr/share/wordpress /var/www/html
cat >/var/www/html/wp-config.php <<'END'
<?php
foreach (['DB_HOST', 'DB_NAME', 'DB_USER'] as $name) define($name, getenv("WORDPRESS_$name"));
define('DB_PASSWORD', trim(file_get_contents(getenv('WORDPRESS_DB_PASSWORD_FILE'))));
define('WP_HTTP_BLOCK_EXTERNAL', true);
define('AUTOMATIC_UPDATER_DISABLED', true);
define('DISABLE_WP_CRON', true);
$table_prefix = 'wp_';
require_once ABSPATH . 'wp-settings.php';
END
chown -R www-data:www-data /var/www/html
printf 'extension=%s\n' mysqlnd mysqli xml ctype fileinfo >/etc/php.ini
cat >/etc/php-fpm.conf <<'END'
[global]
error_log = /proc/self/fd/2
[www]
user = www-data
listen = 9000
pm = static
pm.max_children = 3
clear_env = no
catch_workers_output = yes
END
ln -s /usr/sbin/php-fpm* /usr/bin/php-fpm
cat >/entrypoint <<'END'
#!/bin/sh
exec "$@" -F -c /etc/php.ini -y /etc/php-fpm.conf
END
