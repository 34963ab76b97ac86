// Arenas, lists, trees and texts.
#include "internal.h"

// ---- Arenas -------------------------------------------------------------------------------------

typedef struct kl_chunk {
    struct kl_chunk *before;
    size_t size;
    _Alignas(8) char bytes[];
} kl_chunk;

#ifdef __wasm__
// With their heads, chunks just fill a block of the heap.
kl_arena kl_scratch = {.chunk_size = 65536 - 16}, kl_lasting = {.chunk_size = 16384 - 16};
enum { GRAIN = 8 };
#else
// Each thing is a block of just its size, so that a sanitizer sees where and when it ends.
kl_arena kl_scratch, kl_lasting;
enum { GRAIN = 1 };
#endif

static void *enough(void *memory) {
    if (!memory) kl_misuse("out of memory: see spec.limits.memory of the Framework");
    return memory;
}

void *kl_new(size_t size) {
    return enough(calloc(1, size));
}

void *kl_take(kl_arena *arena, size_t size) {
    if (size > SIZE_MAX / 2) enough(NULL);
    size = (size + GRAIN - 1) / GRAIN * GRAIN;
    if (!arena->last || !arena->chunk_size || arena->last->size - arena->used < size) {
        size_t room = KL_MAX(size, arena->chunk_size);
        kl_chunk *chunk = enough(malloc(sizeof *chunk + room));
        chunk->before = arena->last;
        chunk->size = room;
        arena->last = chunk;
        arena->used = 0;
    }
    arena->used += size;
    return arena->last->bytes + arena->used - size;
}

char *kl_copy(kl_arena *arena, const char *text, size_t size) {
    char *copy = memcpy(kl_take(arena, size + 1), text, size);
    copy[size] = '\0';
    return copy;
}

void kl_release(kl_arena *arena, kl_arena mark) {
    while (arena->last != mark.last) {
        kl_chunk *chunk = arena->last;
        arena->last = chunk->before;
        free(chunk);
    }
    arena->used = mark.used;
}

void kl_empty(kl_arena *arena) {
    kl_release(arena, (kl_arena){0});
}

void *kelson_alloc(size_t count, size_t size) {
    size_t bytes;
    if (__builtin_mul_overflow(count, size, &bytes)) enough(NULL);
    return memset(kl_take(&kl_scratch, bytes), 0, bytes);
}

#ifdef __wasm__
// The host asks here for the memory of all that it hands in. This goes over the weak function of
// the bindings, so that none of it needs to be freed, and each text has a NUL behind it.
__attribute__((export_name("cabi_realloc")))
void *cabi_realloc(void *old, size_t old_size, size_t align, size_t size) {
    (void)align; // Nothing in the treaty needs more than 8.
    char *memory = kl_take(&kl_scratch, size + 1);
    if (old_size) memcpy(memory, old, KL_MIN(old_size, size));
    memory[size] = '\0';
    return memory;
}
#endif

void *kl_push(kl_arena *arena, kl_list *list, size_t size) {
    if (list->count == list->capacity) {
        list->capacity = KL_MAX(8, 2 * list->capacity);
        void *larger = kl_take(arena, list->capacity * size);
        list->items = list->count ? memcpy(larger, list->items, list->count * size) : larger;
    }
    return memset((char *)list->items + list->count++ * size, 0, size);
}

// ---- Trees --------------------------------------------------------------------------------------
//
// They are treaps whose ranks are hashes of the keys: balanced whatever the order of the keys, and
// the same in every instance.

// The mixing function of SplitMix64.
uint64_t kl_mix(uint64_t number) {
    number += UINT64_C(0x9e3779b97f4a7c15);
    number = (number ^ number >> 30) * UINT64_C(0xbf58476d1ce4e5b9);
    number = (number ^ number >> 27) * UINT64_C(0x94d049bb133111eb);
    return number ^ number >> 31;
}

static bool is_before(const kl_node *node, uint64_t key, uint64_t subkey) {
    return node->key != key ? node->key < key : node->subkey < subkey;
}

// The link that points to a node, or would.
static kl_node **link_to(kl_node **link, uint64_t key, uint64_t subkey) {
    while (*link && ((*link)->key != key || (*link)->subkey != subkey))
        link = &(*link)->child[is_before(*link, key, subkey)];
    return link;
}

kl_node *kl_find(const kl_tree *tree, uint64_t key, uint64_t subkey) {
    kl_node *root = tree->root;
    return *link_to(&root, key, subkey);
}

void *kl_get(const kl_tree *tree, uint64_t key, uint64_t subkey) {
    kl_node *node = kl_find(tree, key, subkey);
    return node ? node->value : NULL;
}

kl_node *kl_put(kl_tree *tree, uint64_t key, uint64_t subkey) {
    kl_node *node = kl_find(tree, key, subkey);
    if (node) return node;
    node = enough(malloc(sizeof *node));
    *node = (kl_node){.key = key, .subkey = subkey, .rank = (uint32_t)kl_mix(kl_mix(key) ^ subkey)};
    kl_node **link = &tree->root;
    while (*link && (*link)->rank >= node->rank)
        link = &(*link)->child[is_before(*link, key, subkey)];
    // What was below that link is split between the children of the new node.
    kl_node **ends[2] = {&node->child[0], &node->child[1]};
    for (kl_node *rest = *link; rest;) {
        bool is_less = is_before(rest, key, subkey);
        *ends[!is_less] = rest;
        ends[!is_less] = &rest->child[is_less];
        rest = rest->child[is_less];
    }
    *ends[0] = *ends[1] = NULL;
    tree->count++;
    return *link = node;
}

void *kl_remove(kl_tree *tree, uint64_t key, uint64_t subkey) {
    kl_node **link = link_to(&tree->root, key, subkey), *node = *link;
    if (!node) return NULL;
    kl_node *parts[2] = {node->child[0], node->child[1]};
    while (parts[0] && parts[1]) {
        bool higher = parts[1]->rank > parts[0]->rank;
        *link = parts[higher];
        link = &parts[higher]->child[!higher];
        parts[higher] = *link;
    }
    *link = parts[0] ? parts[0] : parts[1];
    void *value = node->value;
    free(node);
    tree->count--;
    return value;
}

kl_node *kl_first(const kl_tree *tree) {
    kl_node *node = tree->root;
    while (node && node->child[0]) node = node->child[0];
    return node;
}

static kl_node **collect(kl_node *node, kl_node **into) {
    for (; node; node = node->child[1]) {
        into = collect(node->child[0], into);
        *into++ = node;
    }
    return into;
}

kl_node **kl_nodes(const kl_tree *tree) {
    kl_node **nodes = kelson_alloc(tree->count + 1, sizeof *nodes);
    collect(tree->root, nodes);
    return nodes;
}

void kl_clear(kl_tree *tree) {
    for (kl_node **node = kl_nodes(tree); *node; node++) free(*node);
    *tree = (kl_tree){0};
}

// ---- Texts --------------------------------------------------------------------------------------

void kl_vappend(kelson_text *text, const char *format, va_list arguments) {
    // Most texts fit the first guess, and are formatted once.
    for (size_t needed = text->size + 64;;) {
        if (text->capacity < needed) {
            text->capacity = KL_MAX(needed, 2 * text->capacity);
            char *larger = kl_take(&kl_scratch, text->capacity);
            text->chars = text->size ? memcpy(larger, text->chars, text->size) : larger;
        }
        va_list copy;
        va_copy(copy, arguments);
        size_t room = text->capacity - text->size;
        size_t size = (size_t)vsnprintf(text->chars + text->size, room, format, copy);
        va_end(copy);
        if (size < room) {
            text->size += size;
            return;
        }
        needed = text->size + size + 1;
    }
}

void kelson_append(kelson_text *text, const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    kl_vappend(text, format, arguments);
    va_end(arguments);
}

const char *kelson_format(const char *format, ...) {
    KL_FORMATTED(text, format);
    return text.chars;
}
