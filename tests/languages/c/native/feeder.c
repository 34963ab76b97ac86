// Tests of the SDK that need a kind of their own. They run only natively: see test.sh.
#include ".kelson/sdk/src/internal.h"

typedef struct {
    int32_t size;
} heap;

static const kelson_field fields[] = {{KELSON_FIELD("size", heap, size), .by_default = "0"}, {0}};
// In units that are a tenth with each form.
static const kelson_map seeds = {"seeds", fields};

// Returns the sum.
static int multiply(const kelson_work *work, int factor) {
    size_t count;
    int sum = 0;
    const char *const *keys = kelson_map_keys(&seeds, work, &count);
    for (heap it; count-- && kelson_map_get(&seeds, work, keys[count], &it); sum += it.size)
        kelson_map_set(&seeds, work, keys[count], &(heap){it.size * factor});
    return sum;
}

static void migrate(const kelson_work *work, uint32_t from) {
    multiply(work, 10);
    if (from > 0) return;
    kelson_map_set(&seeds, work, "0.0", NULL);
    kelson_map_set(&seeds, work, "new", &(heap){7});
    kelson_fail("too old, with %d seeds", multiply(work, 1));
}

static void tend(const kelson_work *work) {
    kelson_say(work, (kelson_status){.message = kelson_format("has %d seeds", multiply(work, 1))});
}

// Asks for room, and wants none when it is offered.
static void waver(const kelson_work *work) {
    kelson_start(work, &(kelson_slot){0}, !kelson_kept(work, "asked").text, NULL);
    kelson_keep(work, "asked", "true");
}

static void race(const kelson_work *work) {
    kelson_keep_slots(work, (kelson_slots){.count = kelson_kept(work, "won").text ? 0 : 12});
    kelson_keep(work, "cheered", NULL);
}

static void win(const kelson_work *work, const kelson_task *task, const kelson_message *said,
                size_t count) {
    (void)task, (void)said, (void)count;
    kelson_keep(work, "won", "true");
    kelson_keep(work, "cheered", "true");
    for (size_t at = 0; at < work->task_count; at++) {
        // Also to those that have ended, which is refused.
        kelson_send(&work->tasks[at], "0");
        kelson_kill(&work->tasks[at], KELSON_KILL_REPLACED);
    }
}

static void validate_change(const void *spec, const void *before) {
    const heap *now = spec, *old = before;
    if (now->size < old->size) kelson_problem(KELSON_PATH("size"), "was %d", old->size);
}

static const char *const *variables(const void *spec) {
    static const char *const names[] = {"ONE", "TWO", NULL};
    return ((const heap *)spec)->size ? names : NULL;
}

// Leaves what another version would have.
static const char *leave(const kelson_work *work, const kelson_request *request) {
    double form = 0, count = 0;
    kelson_json_number(kl_member(request->arguments, "form"), &form);
    kelson_json_number(kl_member(request->arguments, "seeds"), &count);
    while (count--) kelson_map_set(&seeds, work, kelson_format("%g.%g", form, count), &(heap){1});
    kelson_keep(work, KL_FORM, kelson_format("%g", form));
    return NULL;
}

static const char *count_kept(const kelson_work *work, const kelson_request *request) {
    (void)request;
    size_t count;
    kelson_kept_names(work, "", &count);
    return kelson_format("%zu", count);
}

// Lets a scenario ask any question.
static const char *ask(const kelson_work *work, const kelson_request *request) {
    (void)work;
    return kl_ask(request->verb, request->arguments);
}

static const char *misbehave(const kelson_work *work, const kelson_request *request) {
    (void)work;
    static int calls;
    const char *how = kelson_json_string(request->arguments);
    if (strcmp(how, "panic") == 0) kelson_panic("on purpose");
    if (strcmp(how, "overflow") == 0) ((char *)kelson_alloc(3, 1))[3] = 1;
    return kelson_format("%d", ++calls);
}

const kelson_framework kelson_this_framework = {
    .name = "feeder",
    .version = "1",
    .kinds = (const kelson_kind[]){
        {.name = "Feeder", .fields = fields, .tend = tend, .kept_form = 2, .migrate = migrate,
         .validate_change = validate_change, .variables = variables,
         .calls = (const kelson_verb[]){{"leave", leave}, {0}},
         .queries = (const kelson_verb[]){{"count", count_kept}, {0}}},
        {.name = "Fickle", .fields = fields, .tend = waver},
        {.name = "Race", .fields = fields, .tend = race, .hear = win,
         .queries = (const kelson_verb[]){{"count", count_kept}, {0}}},
        {0},
    },
    .calls = (const kelson_verb[]){{"misbehave", misbehave}, {0}},
    .queries = (const kelson_verb[]){{"validate", ask}, {"variables", ask}, {0}},
};
