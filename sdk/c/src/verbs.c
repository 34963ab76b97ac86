// What people ask by verbs, and what tasks say.
#include "internal.h"

// The longest answer to a call.
enum { CALL_BYTES = 65536 };

// Where the seat's state has the messages that a turn had no room for: `[[task,number,body],…]`.
#define UNHEARD "unheard"
// The prefix under which those of an isolated workload wait for its release.
#define HELD "held/"
// What one counts there beside its body, at the most; and all of them. That is half of a turn, so
// that the next one gets on.
enum { UNHEARD_HEAD = 38, UNHEARD_BYTES = 126 << 10 };

// ---- Verbs --------------------------------------------------------------------------------------

static const kelson_verb *find_verb(const kelson_verb *verbs, const char *name) {
    for (; verbs && verbs->name; verbs++)
        if (strcmp(verbs->name, name) == 0) return verbs;
    return NULL;
}

static bool is_kind(const kelson_kind *kind, const char *name, size_t size) {
    if (strlen(kind->name) != size) return false;
    while (size--)
        if ((kind->name[size] | 32) != (name[size] | 32)) return false;
    return true;
}

// The workload that the arguments of a verb name: {"name": "Job/backup"}, or without its kind.
static kl_workload *named(kelson_json arguments) {
    const char *asked = kelson_json_string(kl_member(arguments, "name"));
    if (!asked) {
        kelson_fail("no such verb, or it requires a workload: {\"name\": \"NAME\"}");
        return NULL;
    }
    const char *slash = strchr(asked, '/'), *name = slash ? slash + 1 : asked;
    size_t size = slash ? (size_t)(slash - asked) : 0;
    kl_workload *found = NULL;
    kelson_spend(kl_workloads.count / 20);
    for (kl_node **node = kl_nodes(&kl_workloads); *node; node++) {
        kl_workload *it = (*node)->value;
        if (!it->is_there || !it->row.kind || strcmp(it->row.name, name) != 0) continue;
        if (size && !is_kind(it->row.kind, asked, size)) continue;
        if (found) {
            kelson_fail("'%s' is an ambiguous name: write KIND/%s", name, name);
            return NULL;
        }
        found = it;
    }
    if (found) return found;
    kelson_text kinds = {0};
    for (const kelson_kind *kind = kelson_this_framework.kinds; kind && kind->name; kind++)
        kelson_append(&kinds, "%s%s", kinds.size ? " or " : "", kind->name);
    kelson_fail("there is no %s '%s' in this namespace", kinds.size ? kinds.chars : "", asked);
    return NULL;
}

// Returns JSON, unless `kl_this.failure` says why not.
static const char *answer(const kelson_request *request, bool is_call) {
    const kelson_framework *framework = &kelson_this_framework;
    const kelson_verb *verb =
        find_verb(is_call ? framework->calls : framework->queries, request->verb);
    if (!verb) {
        kl_workload *workload = named(request->arguments);
        if (!workload) return NULL;
        if (is_call) kl_put(&kl_pending, workload->row.id, 0);
        if ((kl_this.failure = kl_read_spec(workload))) return NULL;
        const kelson_kind *kind = workload->row.kind;
        verb = find_verb(is_call ? kind->calls : kind->queries, request->verb);
        if (!verb) return kelson_fail("there is no verb '%s'", request->verb);
        kl_this.work = kl_with_tasks(workload);
        if (!kl_migrate()) return NULL;
    }
    const char *json = verb->answer(kl_this.work, request);
    return json ? json : "null";
}

const char *kl_answer_query(const kelson_request *request) {
    return answer(request, false);
}

// Returns how many rows it was worth.
static size_t answer_call(uint64_t call, kelson_request request) {
    kl_arena mark = kl_scratch;
    framework_string_t arguments;
    bool has_arguments = kelson_scheduler_tables_call_arguments(call, &arguments);
    request.arguments = kelson_json_of(has_arguments ? KL_TEXT(arguments) : "null");
    kl_this = (kl_visit){.role = KL_CHANGES, .subject = call, .is_first = !kl_turn.operations};
    kelson_spend(KL_ROWS_OF_A_WORKLOAD + request.arguments.size / 25);
    kl_begin_group();
    const char *json = answer(&request, true);
    // What it has asked for may have taken the room that was left for the answer.
    uint64_t room = KL_MIN(CALL_BYTES, KL_LESS(kl_turn.bytes_left, 256));
    if (!kl_this.failure && strlen(json) > room)
        kelson_fail("the scheduler's answer has %zu bytes, more than %" PRIu64, strlen(json), room);
    const char *why = kl_this.failure;
    kl_wish_for((kl_wish){KL_REPLY, .subject = call, .first = !!why, .text = why ? why : json});
    size_t rows = kl_this.rows;
    kl_this = (kl_visit){0};
    kl_group = 0;
    kl_release(&kl_scratch, mark);
    return rows;
}

void kl_answer_calls(void) {
    size_t spent = 0;
    KL_FOR_PAGES(page, KL_CALLS) {
        kelson_scheduler_tables_call_columns_t rows;
        kelson_scheduler_tables_calls(page, &rows);
        for (size_t row = 0; row < rows.call.len; row++) {
            if (spent >= KL_ROWS / 4 || !kl_has_room_for_work(CALL_BYTES)) {
                // Those that are not answered come again.
                kelson_scheduler_outcome_wake_at(kl_call.now);
                return;
            }
            kelson_request request = {
                .verb = KL_TEXT(rows.verb.ptr[row]),
                .caller = KL_TEXT(rows.caller.ptr[row]),
                .since = rows.call_since.ptr[row],
            };
            spent += answer_call(rows.call.ptr[row], request);
        }
    }
}

// ---- Messages -----------------------------------------------------------------------------------
//
// The kernel drops messages when the turn that was shown them counts. So those that a turn has no
// room to hear are put into the seat's state, with one write. Where they are too many for that, all
// are heard: the turn may be full then, and the kernel shows them again.

typedef struct {
    const kelson_task *task;
    kelson_message message;
} heard;

// Whether the seat's state may have unheard messages; a new instance does not know.
static bool may_have_unheard = true, may_have_held = true;

static void add_message(kl_list *all, uint64_t id, uint64_t number, kelson_json body) {
    const kelson_task *task = kl_task_of(id);
    const kl_workload *workload = task ? kl_get(&kl_workloads, task->workload, 0) : NULL;
    if (workload && workload->is_there && workload->row.kind && workload->row.kind->hear)
        *KL_PUSH(all, heard) = (heard){task, {number, body}};
}

static int by_speaker(const void *one, const void *other) {
    const heard *a = one, *b = other;
    if (a->task == b->task) return KL_ORDER(a->message.number, b->message.number);
    if (a->task->workload == b->task->workload) return KL_ORDER(a->task->id, b->task->id);
    return KL_ORDER(a->task->workload, b->task->workload);
}

static void add_stored(kl_list *all, const char *json) {
    kelson_json kept = kelson_json_of(json);
    for (kelson_item it = {0}; kelson_json_next(kept, &it);) {
        char *at;
        uint64_t task = strtoull(it.value.text + 1, &at, 10), number = strtoull(at + 1, &at, 10);
        size_t size = (size_t)(it.value.text + it.value.size - at) - 2;
        add_message(all, task, number, (kelson_json){at + 1, size});
    }
}

// Takes the held messages of workloads that are no longer isolated.
static void add_released(kl_list *all) {
    framework_list_string_t keys;
    kelson_scheduler_state_list(KL_STRING(HELD), KL_STRING(""), &keys);
    may_have_held = keys.len > 0;
    for (size_t place = 0; place < keys.len; place++) {
        const char *key = KL_TEXT(keys.ptr[place]);
        uint64_t id = strtoull(key + strlen(HELD), NULL, 10);
        const kl_workload *workload = kl_get(&kl_workloads, id, 0);
        if (workload && workload->is_there && !kelson_view(id)) continue;
        add_stored(all, kl_state(key));
        kl_write(key, NULL);
    }
}

static kl_list read_messages(const char *unheard) {
    kl_list all = {0};
    if (may_have_held) add_released(&all);
    add_stored(&all, unheard);
    KL_FOR_PAGES(page, KL_MESSAGES) {
        kelson_scheduler_tables_message_columns_t rows;
        kelson_scheduler_tables_messages(page, &rows);
        for (size_t row = 0; row < rows.task.len; row++) {
            kelson_json body = kelson_json_of(KL_TEXT(rows.body.ptr[row]));
            add_message(&all, rows.task.ptr[row], rows.message.ptr[row], body);
        }
    }
    qsort(all.items, all.count, sizeof(heard), by_speaker);
    // After a full turn a message may be both kept and shown.
    heard *items = all.items;
    size_t count = 0;
    for (size_t place = 0; place < all.count; place++)
        if (!count || by_speaker(&items[count - 1], &items[place])) items[count++] = items[place];
    all.count = count;
    return all;
}

static void store(const char *key, const heard *it, const heard *end) {
    kelson_text json = {0};
    for (; it < end; it++)
        kelson_append(&json, "%c[%" PRIu64 ",%" PRIu64 ",%.*s]", json.size ? ',' : '[',
                      it->task->id, it->message.number, (int)it->message.body.size,
                      it->message.body.text);
    kelson_append(&json, "]");
    kl_write(key, json.chars);
}

// Sets aside the messages of an isolated workload.
static void hold(const heard *first, const heard *end) {
    kelson_text key = {0};
    kelson_append(&key, HELD "%" PRIu64, first->task->workload);
    if (!kl_state(key.chars)) store(key.chars, first, end);
    may_have_held = true;
}

static void put_off(const heard *it, const heard *end) {
    store(UNHEARD, it, end);
    may_have_unheard = true;
    kelson_scheduler_outcome_wake_at(kl_call.now);
}

// Returns how many rows it was worth.
static size_t hear_task(const kelson_work *work, const heard *first, size_t count) {
    kl_arena mark = kl_scratch;
    kelson_message *said = kelson_alloc(count, sizeof *said);
    for (size_t place = 0; place < count; place++) said[place] = first[place].message;
    kl_this = (kl_visit){.role = KL_CHANGES, .work = work, .subject = first->task->id};
    // What hear is refused is lost, while a full turn has the messages come again.
    kl_this.may_overdraw = !kl_has_room_for_work(0);
    kelson_spend(count);
    kl_begin_group();
    if (kl_migrate()) work->kind->hear(work, first->task, said, count);
    if (kl_this.failure) kelson_log(KELSON_WARN, "%s: %s", work->name, kl_this.failure);
    size_t rows = kl_this.rows;
    kl_this = (kl_visit){0};
    kl_group = 0;
    kl_release(&kl_scratch, mark);
    return rows;
}

bool kl_hear(void) {
    const char *unheard = may_have_unheard ? kl_state(UNHEARD) : NULL;
    may_have_unheard = false;
    kl_list all = read_messages(unheard);
    const heard *it = all.items, *end = it + all.count;
    size_t rest = 0, spent = 0;
    for (const heard *next = it; next < end; next++) rest += UNHEARD_HEAD + next->message.body.size;

    kl_arena mark = kl_scratch;
    const kelson_work *work = NULL;
    while (it < end) {
        bool is_idle = !spent && !kl_turn.operations;
        if (!is_idle && (spent >= KL_ROWS / 2 || !kl_has_room_for_work(rest)) &&
            rest <= UNHEARD_BYTES && rest <= kl_turn.bytes_left) {
            put_off(it, end);
            return false;
        }
        if (!work || work->id != it->task->workload) {
            kl_release(&kl_scratch, mark);
            kl_put(&kl_pending, it->task->workload, 0);
            work = kelson_view(it->task->workload);
            spent += KL_ROWS_OF_A_WORKLOAD;
        }
        const heard *first = it;
        for (; it < end && it->task->workload == first->task->workload; it++) {
            if (work && it->task != first->task) break;
            rest -= UNHEARD_HEAD + it->message.body.size;
        }
        if (work) spent += hear_task(work, first, (size_t)(it - first));
        else if (unheard) hold(first, it);
    }
    if (unheard) kl_write(UNHEARD, NULL);
    return true;
}
