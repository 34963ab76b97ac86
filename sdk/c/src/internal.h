// What the files of the SDK share. Names begin with kl_, so that they meet none of an author's.
#ifndef KELSON_INTERNAL_H
#define KELSON_INTERNAL_H

#include <inttypes.h>
#include <kelson.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "../generated/framework.h"

#define KL_MIN(a, b) ((a) < (b) ? (a) : (b))
#define KL_MAX(a, b) ((a) > (b) ? (a) : (b))
// a - b, or 0 where b is more.
#define KL_LESS(a, b) ((a) > (b) ? (a) - (b) : 0)
// -1, 0 or 1, for qsort.
#define KL_ORDER(a, b) (((a) > (b)) - ((a) < (b)))
// A panic over how the SDK is used; a line of the SDK would tell the author nothing.
#define kl_misuse(...) kelson_panic_at(NULL, 0, __VA_ARGS__)

// ---- memory.c -----------------------------------------------------------------------------------

// Memory that is freed all at once. A copy of this struct marks a point to go back to.
typedef struct {
    struct kl_chunk *last;
    size_t used;
    size_t chunk_size; // 0: each thing has a chunk of its own.
} kl_arena;

// What authors and the host are given; it goes back to a mark after each function of an author.
extern kl_arena kl_scratch;
// What must last until the export returns.
extern kl_arena kl_lasting;

void *kl_take(kl_arena *arena, size_t size);
char *kl_copy(kl_arena *arena, const char *text, size_t size);
void kl_release(kl_arena *arena, kl_arena mark);
void kl_empty(kl_arena *arena);
// Zeroed memory of the heap; it never returns NULL.
void *kl_new(size_t size);

// An array that grows. What is pushed is zeroed, and may move with the next push.
typedef struct {
    void *items;
    size_t count, capacity;
} kl_list;

void *kl_push(kl_arena *arena, kl_list *list, size_t size);
#define KL_PUSH(list, type) ((type *)kl_push(&kl_scratch, list, sizeof(type)))

// An ordered map, or set, on the heap. It owns its nodes and not their values.
typedef struct kl_node {
    uint64_t key, subkey;
    void *value;
    struct kl_node *child[2];
    uint32_t rank;
} kl_node;

typedef struct {
    kl_node *root;
    size_t count;
} kl_tree;

kl_node *kl_find(const kl_tree *tree, uint64_t key, uint64_t subkey);
void *kl_get(const kl_tree *tree, uint64_t key, uint64_t subkey);
// Finds a node, or adds one without a value.
kl_node *kl_put(kl_tree *tree, uint64_t key, uint64_t subkey);
// Returns the value that it had.
void *kl_remove(kl_tree *tree, uint64_t key, uint64_t subkey);
kl_node *kl_first(const kl_tree *tree);
// All nodes in order, up to a NULL, in scratch memory.
kl_node **kl_nodes(const kl_tree *tree);
void kl_clear(kl_tree *tree);

uint64_t kl_mix(uint64_t number);
void kl_vappend(kelson_text *text, const char *format, va_list arguments);

// Declares `name` as what the format and the arguments of this variadic function make.
#define KL_FORMATTED(name, format)                                                                 \
    kelson_text name = {0};                                                                        \
    va_list arguments;                                                                             \
    va_start(arguments, format);                                                                   \
    kl_vappend(&name, format, arguments);                                                          \
    va_end(arguments)

// A text for the host, and one from it: cabi_realloc has put a NUL behind that.
#define KL_STRING(text) (&(framework_string_t){(uint8_t *)(text), strlen(text)})
#define KL_TEXT(string) ((string).len ? (const char *)(string).ptr : "")

// Declares a column for the host with room for so many rows, and adds a row to one.
#define KL_COLUMN(type, name, rows)                                                                \
    framework_list_##type##_t name = {kelson_alloc(rows, sizeof *name.ptr), 0}
#define KL_ADD(column, value) ((column).ptr[(column).len++] = (value))

// ---- json.c, fields.c ---------------------------------------------------------------------------

typedef struct {
    const char *pointer, *message;
} kl_problem;

kelson_json kl_member(kelson_json object, const char *name);
// Reads a struct, which is made in `arena` with its texts. NULL: there is a problem.
void *kl_read(kelson_json json, const kelson_field *fields, kl_arena *arena, kl_problem *problem);
// Texts up to a NULL, as JSON.
const char *kl_list_of(const char *const *choices);
// The answer to the question `describe`.
const char *kl_describe(void);

// ---- tables.c -----------------------------------------------------------------------------------

// The tasks of one workload. Authors are shown these very rows.
typedef struct {
    kelson_task *rows;
    size_t count;         // Without those that are gone, whose `workload` is 0.
    size_t ordered, used; // Rows that are by slot and id; with those that have come since.
    size_t capacity;
} kl_rows;

// A workload as it is cached. There may be one without a row: for its tasks, or what was kept.
typedef struct {
    kelson_work row;  // Without its tasks.
    bool is_there;    // It has a row, and was not removed.
    bool has_no_form; // No version that counts forms has kept something of it.
    kl_rows tasks;
    uint64_t read_generation;
    kl_arena of_spec; // Holds `row.spec` and `row.shape`, which are of that generation.
    // What it asked for when it was last tended.
    kelson_status status;
    uint64_t status_generation;
    kl_arena of_status;
    uint64_t alarms[2]; // By cluster time and by wall time; 0: none.
} kl_workload;

// Rows of a page of offers that lie side by side and are for one workload.
typedef struct {
    uint64_t workload;
    struct kl_offer_page *page;
    size_t from, to, order;
} kl_run;

typedef struct {
    uint64_t generation;
    uint32_t only; // Its agent, where it answers demand for that one alone.
    uint32_t id, agent, count;
    size_t order;
} kl_offer;

extern kl_tree kl_workloads;
// Workloads that are to be tended.
extern kl_tree kl_pending;

// Takes in the rows that are shown, and has the workloads tended that they concern.
void kl_read_rows(void);
bool kl_has_refusals(void);
// Where this turn's offers are: by workload, and then as they came.
kl_run *kl_find_offers(size_t *count);
// Makes the offers of some runs: by generation and `only`, and then as they came.
kl_offer *kl_offers_of(const kl_run *runs, size_t run_count, size_t *count);
kl_workload *kl_workload_of(uint64_t id);
// Drops one that is not there, where it has no tasks.
void kl_drop_if_over(kl_workload *workload);
// The workload, in scratch memory, with a view of its tasks.
kelson_work *kl_with_tasks(kl_workload *workload);
// Reads its newest specification where that is not done yet. Returns why it cannot be, or NULL.
const char *kl_read_spec(kl_workload *workload);
// Compares things that begin with a `kelson_slot`.
int kl_by_slot(const void *one, const void *other);

// ---- tasks.c ------------------------------------------------------------------------------------

// The row that the cells of a task go into, which may be new.
kelson_task *kl_task_row(uint64_t id, uint64_t workload, uint32_t slot);
void kl_drop_task(uint64_t id);
// Puts the rows in order. They then stay where they are until the next turn.
kelson_task *kl_in_order(kl_rows *tasks);
// One of those rows; NULL where there is no such task.
const kelson_task *kl_task_of(uint64_t id);

// ---- outcome.c ----------------------------------------------------------------------------------

// What can be wished for, in the order in which it is handed over: launches before forgets, so that
// the kernel still sees what a slot has been through when it counts attempts.
typedef enum {
    KL_GOOD, KL_QUARANTINE, KL_KILL, KL_VARIABLE, KL_LESS_OF, KL_LAUNCH, KL_FORGET, KL_STATUS,
    KL_NOTE, KL_REPLY, KL_SEND,
} kl_wish_type;

typedef struct {
    kl_wish_type type;
    uint32_t group;
    uint64_t subject, number; // A workload, task or call; a generation or an amount.
    uint32_t first, second;   // Reason; slot and offer; health and rollout; whether it is refused.
    const char *text, *more;
} kl_wish;

// The account of a turn. To set it back to a copy takes back the wishes made since.
typedef struct {
    size_t wishes;
    uint64_t bytes_left, written_bytes;
    uint32_t operations, operations_left, writes_left;
} kl_account;

// From here on keys are of demand that one agent alone will do for.
#define KL_PINNED (UINT64_C(1) << 52)

extern kl_account kl_turn;
// The group that wishes and writes go into.
extern uint32_t kl_group;

void kl_begin_turn(void);
void kl_begin_group(void);
// Whether the turn takes one more launch, kill or forget, with `beside` more bytes staying free.
bool kl_has_room(uint64_t beside);
// Whether it has room for all that is done about one more workload, and `beside` more bytes.
bool kl_has_room_for_work(uint64_t beside);
// Whether it takes a wish for which the spare operations and bytes are there.
bool kl_has_spare_room(const kl_wish *wish);
// Whether it takes a wish without the spare bytes.
bool kl_leaves_spare_bytes(const kl_wish *wish);
// Whether it takes a write of so many bytes beside those of the SDK itself.
bool kl_has_room_to_write(size_t bytes);
void kl_wish_for(kl_wish wish);
// Sets a pair of the seat; NULL deletes it.
void kl_write(const char *key, const char *value);
// Hands over a write that is counted already.
void kl_send_write(const char *key, const char *value);
// Hands over the wishes so far.
void kl_send_wishes(void);

// ---- work.c -------------------------------------------------------------------------------------

// Which function of the author runs, as bits so that several can be allowed.
typedef enum {
    KL_READS = 0, KL_VALIDATES = 1, KL_CHANGES = 2, KL_TENDS = 4, KL_PREPARES = 8,
} kl_role;

// One call of a function of the author, and what it has asked for so far.
typedef struct {
    kl_role role;
    const kelson_work *work;
    const char *failure;
    size_t rows;       // What it has cost.
    bool is_cut;       // Something had no room.
    bool is_first;     // Nothing was asked for in this turn before it.
    bool has_noted;    // It has had the one note for which there are spare bytes.
    bool may_overdraw; // It is refused nothing, though the turn may be full then.
    uint64_t subject;  // The task that is heard, or the call that is answered.
    uint64_t draws;    // Of kelson_random.
    const kl_run *runs;
    kl_offer *offers; // Made of the runs when tasks are to start.
    size_t run_count, offer_count;
    kelson_status status; // Said where its reason is not NULL.
    uint64_t alarms[2];
    kelson_text problems;
    size_t problem_count;
} kl_visit;

extern kl_visit kl_this;

// What holds while an export lasts.
typedef struct {
    uint64_t now, wall, seed;
    const void *config;
    kl_list refusals;
    bool has_read_refusals;
} kl_export;

extern kl_export kl_call;

// Panics unless `function` is called in one of these roles.
void kl_require(unsigned roles, const char *function);
void kl_require_tended(const kelson_work *work, const char *function);
// One of the seat's pairs; NULL where there is none.
const char *kl_state(const char *key);
// Ends and drops all that is left of a workload that was removed.
void kl_clear_away(const kelson_work *work);
// Has all workloads tended of which something is kept.
void kl_stir_owners(void);

// ---- migration.c --------------------------------------------------------------------------------

// The name under which the form of a workload's values is kept beside them, in all SDKs.
#define KL_FORM "#form"
#define KL_STATE_IS_FULL "the framework's state quota in this namespace is full: remove workloads"

// Has what is kept of `kl_this.work` brought to the form of this version, which a query cannot.
// Returns whether the function of the author may be called now.
bool kl_migrate(void);

// What the migration that goes on has written; a value of NULL: deleted.
typedef struct {
    const char *key, *value;
} kl_draft;

// Takes a write where a migration goes on, and returns whether one does.
bool kl_hold_back(const char *key, const char *value);
const kl_draft *kl_draft_of(const char *key);
// Sorts in the keys with a prefix that it has set, without their first bytes.
void kl_add_drafted(kl_list *names, const char *prefix, size_t skipped);

// ---- verbs.c, tending.c -------------------------------------------------------------------------

// Slots and tasks that one turn tends at the most, and what else costs as much as they do. It is
// half of what its fuel is enough for. A single larger workload is tended whole.
enum { KL_ROWS = 12000, KL_ROWS_OF_A_WORKLOAD = 40 };

// The arguments of `tables.pages`.
enum { KL_WORKLOADS, KL_TASKS, KL_AGENTS, KL_OFFERS, KL_REFUSALS, KL_CALLS, KL_MESSAGES };
#define KL_FOR_PAGES(page, table)                                                                  \
    for (uint32_t page = 0, pages = kelson_scheduler_tables_pages(table); page < pages; page++)

const char *kl_answer_query(const kelson_request *request);
void kl_answer_calls(void);
// Returns whether all messages were heard.
bool kl_hear(void);
void kl_take_turn(void);

// ---- exports.c, native/ -------------------------------------------------------------------------

// Answers a question with JSON, unless `kl_this.failure` says why not.
const char *kl_ask(const char *question, kelson_json about);
// Ends the call as void.
_Noreturn void kl_trap(const char *why);
// Says a line to the harness. Its answer lasts until the next.
typedef kelson_json kl_say(const char *line);
// Takes a call of an export, and returns what the harness says after it.
typedef kelson_json kl_entry(kelson_json call, kl_say *say);

#endif
