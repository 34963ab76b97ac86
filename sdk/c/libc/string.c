#include <stdint.h>
#include <string.h>

// Each of these three builtins is one instruction of WebAssembly.
void *memcpy(void *restrict into, const void *restrict from, size_t size) {
    return __builtin_memcpy(into, from, size);
}

void *memmove(void *into, const void *from, size_t size) {
    return __builtin_memmove(into, from, size);
}

void *memset(void *into, int byte, size_t size) {
    return __builtin_memset(into, byte, size);
}

void *memchr(const void *bytes, int byte, size_t size) {
    for (const unsigned char *at = bytes; size; size--, at++)
        if (*at == (unsigned char)byte) return (void *)at;
    return NULL;
}

int memcmp(const void *one, const void *other, size_t size) {
    for (const unsigned char *a = one, *b = other; size; size--, a++, b++)
        if (*a != *b) return *a - *b;
    return 0;
}

size_t strlen(const char *text) {
    size_t size = 0;
    while (text[size]) size++;
    return size;
}

int strncmp(const char *one, const char *other, size_t most) {
    for (; most; most--, one++, other++)
        if (*one != *other || !*one) return (unsigned char)*one - (unsigned char)*other;
    return 0;
}

int strcmp(const char *one, const char *other) {
    return strncmp(one, other, SIZE_MAX);
}

char *strchr(const char *text, int letter) {
    for (; *text != (char)letter; text++)
        if (!*text) return NULL;
    return (char *)text;
}

char *strrchr(const char *text, int letter) {
    for (size_t place = strlen(text) + 1; place--;)
        if (text[place] == (char)letter) return (char *)text + place;
    return NULL;
}

char *strstr(const char *text, const char *part) {
    for (size_t size = strlen(part); strncmp(text, part, size) != 0; text++)
        if (!*text) return NULL;
    return (char *)text;
}
