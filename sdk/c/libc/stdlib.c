#include <limits.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

// ---- The heap -----------------------------------------------------------------------------------
//
// Blocks have 32, 48, 64, 96, ... bytes, and one that is freed waits for the next of its size. A
// scheduler asks for the same sizes turn after turn, so the heap stops growing without any merging.

enum { PAGE = 65536, CLASSES = 52 };

typedef struct block {
    size_t class;
    struct block *next_free;
} block;

static block *free_blocks[CLASSES];
static uintptr_t heap_next, heap_end;

static size_t size_of_class(size_t class) {
    return (size_t)(2 + class % 2) << (class / 2 + 4);
}

static block *new_block(size_t size) {
    if (heap_end - heap_next < size) {
        size_t pages = (size + 16) / PAGE + 1;
        size_t first = __builtin_wasm_memory_grow(0, pages);
        if (first == SIZE_MAX) return NULL;
        // What follows the head of a block is aligned for any type.
        if (first * PAGE != heap_end) heap_next = first * PAGE + 16 - sizeof(block);
        heap_end = (first + pages) * PAGE;
    }
    heap_next += size;
    return (block *)(heap_next - size);
}

void *malloc(size_t size) {
    size_t class = 0;
    while (size_of_class(class) - sizeof(block) < size)
        if (++class == CLASSES) return NULL;
    block *found = free_blocks[class];
    if (found) free_blocks[class] = found->next_free;
    else if (!(found = new_block(size_of_class(class)))) return NULL;
    found->class = class;
    return found + 1;
}

void free(void *memory) {
    if (!memory) return;
    block *freed = (block *)memory - 1;
    freed->next_free = free_blocks[freed->class];
    free_blocks[freed->class] = freed;
}

void *calloc(size_t count, size_t size) {
    size_t bytes;
    void *memory = __builtin_mul_overflow(count, size, &bytes) ? NULL : malloc(bytes);
    return memory ? memset(memory, 0, bytes) : NULL;
}

void *realloc(void *memory, size_t size) {
    if (!memory) return malloc(size);
    size_t has = size_of_class(((block *)memory - 1)->class) - sizeof(block);
    if (size <= has) return memory;
    void *larger = malloc(size);
    if (!larger) return NULL;
    memcpy(larger, memory, has);
    free(memory);
    return larger;
}

// ---- Sorting ------------------------------------------------------------------------------------

typedef int comparison(const void *, const void *);

static void swap(char *one, char *other, size_t size) {
    char between[64];
    for (size_t part; size; size -= part, one += part, other += part) {
        part = size < sizeof between ? size : sizeof between;
        __builtin_memcpy(between, one, part);
        __builtin_memcpy(one, other, part);
        __builtin_memcpy(other, between, part);
    }
}

static void sink(char *items, size_t at, size_t count, size_t size, comparison *compare) {
    for (size_t child; (child = 2 * at + 1) < count; at = child) {
        char *larger = items + child * size;
        if (child + 1 < count && compare(larger, larger + size) < 0) child++, larger += size;
        if (compare(items + at * size, larger) >= 0) return;
        swap(items + at * size, larger, size);
    }
}

// A heapsort, since no order of rows may cost a turn its fuel. Most come sorted, and cost one pass.
void qsort(void *items, size_t count, size_t size, comparison *compare) {
    char *first = items;
    size_t sorted = 1;
    while (sorted < count && compare(first + (sorted - 1) * size, first + sorted * size) <= 0)
        sorted++;
    if (sorted >= count) return;
    for (size_t at = count / 2; at--;) sink(first, at, count, size, compare);
    while (--count) {
        swap(first, first + count * size, size);
        sink(first, 0, count, size, compare);
    }
}

void *bsearch(const void *key, const void *items, size_t count, size_t size, comparison *compare) {
    for (size_t low = 0, high = count; low < high;) {
        size_t middle = low + (high - low) / 2;
        char *item = (char *)items + middle * size;
        int order = compare(key, item);
        if (order == 0) return item;
        if (order < 0) high = middle;
        else low = middle + 1;
    }
    return NULL;
}

// ---- Numbers ------------------------------------------------------------------------------------

static int digit_of(char letter) {
    if (letter >= '0' && letter <= '9') return letter - '0';
    return (letter | 32) >= 'a' && (letter | 32) <= 'z' ? (letter | 32) - 'a' + 10 : INT_MAX;
}

static const char *skip_sign(const char *at, bool *is_negative) {
    while (*at == ' ' || (*at >= '\t' && *at <= '\r')) at++;
    *is_negative = *at == '-';
    return at + (*at == '-' || *at == '+');
}

static uint64_t magnitude(const char *text, char **end, int base, bool *is_negative) {
    if (base < 2 || base > 36) kelson_panic_at(NULL, 0, "the base of a number must be 2 to 36");
    const char *first = skip_sign(text, is_negative), *at = first;
    uint64_t number = 0;
    for (int digit; (digit = digit_of(*at)) < base; at++)
        number = number > (UINT64_MAX - digit) / base ? UINT64_MAX : number * base + digit;
    if (end) *end = (char *)(at == first ? text : at);
    return number;
}

unsigned long long strtoull(const char *text, char **end, int base) {
    bool is_negative;
    uint64_t number = magnitude(text, end, base, &is_negative);
    return is_negative ? -number : number;
}

long long strtoll(const char *text, char **end, int base) {
    bool is_negative;
    uint64_t number = magnitude(text, end, base, &is_negative);
    if (number > LLONG_MAX) return is_negative ? LLONG_MIN : LLONG_MAX;
    return is_negative ? -(long long)number : (long long)number;
}

double strtod(const char *text, char **end) {
    bool is_negative, is_fraction = false, has_digits = false;
    const char *at = skip_sign(text, &is_negative);
    uint64_t digits = 0;
    long long exponent = 0;
    for (; digit_of(*at) < 10 || (*at == '.' && !is_fraction); at++) {
        if (*at == '.') {
            is_fraction = true;
            continue;
        }
        has_digits = true;
        if (digits < UINT64_MAX / 10) digits = digits * 10 + (*at - '0'), exponent -= is_fraction;
        else exponent += !is_fraction;
    }
    if ((*at | 32) == 'e' && digit_of(at[1 + (at[1] == '-' || at[1] == '+')]) < 10) {
        char *behind;
        long long more = strtoll(at + 1, &behind, 10);
        exponent += more > 9999 ? 9999 : more < -9999 ? -9999 : more;
        at = behind;
    }
    if (end) *end = (char *)(has_digits ? at : text);
    double number = (double)digits, power = 1;
    // Powers of ten are exact up to the 22nd.
    for (; exponent > 22; exponent -= 22) number *= 1e22;
    for (; exponent < -22; exponent += 22) number /= 1e22;
    for (long long left = llabs(exponent); left; left--) power *= 10;
    number = exponent < 0 ? number / power : number * power;
    return is_negative ? -number : number;
}

// The compiler calls this where it checks a product of 64 bits for overflow.
unsigned __int128 __multi3(unsigned __int128 one, unsigned __int128 other) {
    uint64_t a = (uint64_t)one, b = (uint64_t)other;
    uint64_t a0 = (uint32_t)a, a1 = a >> 32, b0 = (uint32_t)b, b1 = b >> 32;
    // Volatile, or the compiler sees a wide product here and calls this function for it.
    volatile uint64_t middle = a1 * b0 + (a0 * b0 >> 32);
    uint64_t high = a1 * b1 + (middle >> 32) + ((a0 * b1 + (uint32_t)middle) >> 32);
    high += a * (uint64_t)(other >> 64) + b * (uint64_t)(one >> 64);
    return (unsigned __int128)high << 64 | a * b;
}
