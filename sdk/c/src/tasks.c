// Where the cells of tasks stay from turn to turn. Rows come and go in any order, and are put in
// order when somebody looks at their workload. A look at rows that are in order costs nothing.
#include "internal.h"

typedef struct {
    kl_workload *workload;
    uint32_t slot;
} home;

// By the id of the task.
static kl_tree homes;

static int by_slot_and_id(const void *one, const void *other) {
    const kelson_task *a = one, *b = other;
    return a->slot != b->slot ? KL_ORDER(a->slot, b->slot) : KL_ORDER(a->id, b->id);
}

static void resize(kl_rows *tasks) {
    tasks->capacity = tasks->used + tasks->used / 4 + 1;
    kelson_task *rows = kl_new(tasks->capacity * sizeof *rows);
    if (tasks->used) memcpy(rows, tasks->rows, tasks->used * sizeof *rows);
    free(tasks->rows);
    tasks->rows = rows;
}

static int by_row(const void *one, const void *other) {
    return by_slot_and_id(*(const kelson_task *const *)one, *(const kelson_task *const *)other);
}

// From behind, so that each of the others moves once at the most.
static void merge_new(kl_rows *tasks) {
    kl_arena mark = kl_scratch;
    size_t old = tasks->ordered, left = tasks->used - old;
    kelson_task *rows = tasks->rows, *copies = kl_take(&kl_scratch, left * sizeof *rows);
    memcpy(copies, rows + old, left * sizeof *rows);
    // To swap whole rows would take many times the fuel.
    const kelson_task **added = kelson_alloc(left, sizeof *added);
    for (size_t at = 0; at < left; at++) added[at] = &copies[at];
    qsort(added, left, sizeof *added, by_row);
    for (size_t end = tasks->used; left;) {
        bool is_old = old && by_slot_and_id(&rows[old - 1], added[left - 1]) > 0;
        rows[--end] = is_old ? rows[--old] : *added[--left];
    }
    kl_release(&kl_scratch, mark);
}

kelson_task *kl_in_order(kl_rows *tasks) {
    // Nothing may be added to a null pointer, not even 0.
    if (!tasks->rows) resize(tasks);
    if (tasks->ordered < tasks->used) merge_new(tasks);
    if (tasks->count < tasks->used) {
        for (size_t from = 0, to = 0; from < tasks->used; from++)
            if (tasks->rows[from].workload) tasks->rows[to++] = tasks->rows[from];
        tasks->used = tasks->count;
        if (tasks->used < tasks->capacity / 4) resize(tasks);
    }
    tasks->ordered = tasks->used;
    return tasks->rows;
}

static kelson_task *find(const home *at, uint64_t id) {
    kl_rows *tasks = &at->workload->tasks;
    kelson_task key = {.id = id, .slot = at->slot};
    kelson_task *found = bsearch(&key, tasks->rows, tasks->ordered, sizeof key, by_slot_and_id);
    if (found) return found;
    return bsearch(&key, kl_in_order(tasks), tasks->count, sizeof key, by_slot_and_id);
}

kelson_task *kl_task_row(uint64_t id, uint64_t workload, uint32_t slot) {
    kl_node *node = kl_put(&homes, id, 0);
    if (node->value) return find(node->value, id);
    home *at = node->value = kl_new(sizeof *at);
    *at = (home){kl_workload_of(workload), slot};
    kl_rows *tasks = &at->workload->tasks;
    if (tasks->used == tasks->capacity) resize(tasks);
    tasks->count++;
    return &tasks->rows[tasks->used++];
}

// The row of a task that is gone may carry no more than its id.
void kl_drop_task(uint64_t id) {
    home *at = kl_remove(&homes, id, 0);
    if (!at) return;
    find(at, id)->workload = 0;
    at->workload->tasks.count--;
    kl_put(&kl_pending, at->workload->row.id, 0);
    free(at);
}

const kelson_task *kl_task_of(uint64_t id) {
    const home *at = kl_get(&homes, id, 0);
    if (!at) return NULL;
    kl_in_order(&at->workload->tasks);
    return find(at, id);
}
