// Bytes and texts.
#pragma once
#include <stddef.h>

void *memcpy(void *restrict into, const void *restrict from, size_t size);
void *memmove(void *into, const void *from, size_t size);
void *memset(void *into, int byte, size_t size);
void *memchr(const void *bytes, int byte, size_t size);
int memcmp(const void *one, const void *other, size_t size);

size_t strlen(const char *text);
int strcmp(const char *one, const char *other);
int strncmp(const char *one, const char *other, size_t most);
char *strchr(const char *text, int letter);
char *strrchr(const char *text, int letter);
char *strstr(const char *text, const char *part);
