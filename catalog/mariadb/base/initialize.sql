-- The socket's directory protects root@localhost, since the task's user can differ between nodes.
UPDATE mysql.global_priv SET Priv = JSON_SET(JSON_REMOVE(Priv, '$.auth_or'), '$.authentication_string', '') WHERE User = 'root' AND Host = 'localhost';
CREATE DATABASE kelson;
CREATE TABLE kelson.writer (id INT PRIMARY KEY, epoch BIGINT NOT NULL, node CHAR(36) CHARACTER SET ascii NOT NULL) ENGINE=InnoDB;
INSERT INTO kelson.writer VALUES (1, 0, '');
