#error "a scheduler has no clock of its own: use kelson_now or kelson_wall"
