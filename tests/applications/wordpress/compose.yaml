services:
  db:
    image: REGISTRY/mariadb:1
    restart: always
    environment:
      MARIADB_DATABASE: blog
      MARIADB_USER: blog
      MARIADB_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
    volumes:
      - db_data:/var/lib/mysql
    healthcheck:
      test: ["CMD", "mariadb-admin", "ping"]
      interval: 5s
      retries: 20

  php_fpm:
    image: REGISTRY/wordpress:1
    restart: unless-stopped
    depends_on:
      db:
        condition: service_healthy
    environment:
      - WORDPRESS_DB_HOST=db
      - WORDPRESS_DB_NAME=blog
      - WORDPRESS_DB_USER=blog
      - WORDPRESS_DB_PASSWORD_FILE=/run/secrets/db_password
    secrets: [db_password]
    volumes:
      - site:/var/www/html

  nginx:
    image: REGISTRY/nginx:1
    depends_on: [php_fpm]
    ports:
      - "${HTTP_PORT:-8080}:80"
    volumes:
      - site:/var/www/html:ro
      - ./site.conf:/etc/nginx/conf.d/default.conf

volumes:
  db_data:
  site:

secrets:
  db_password:
    file: db_password.txt
