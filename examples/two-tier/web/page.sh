#!/bin/sh
# A CGI page that opens a new database connection for each request.
status='200 OK'
time=$(psql "$DATABASE_URL" -Atc 'select now()' 2>&1) || status='500 Database Error'
printf 'Status: %s\r\nContent-Type: text/plain\r\n\r\n' "$status"
printf 'version %s\ndatabase time: %s\n' "$VERSION" "$time"
