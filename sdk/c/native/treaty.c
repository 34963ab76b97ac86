// The treaty as lines of JSON (sdk/README.md), in place of generated/framework.c.
// The compiler holds each function to its declaration in generated/framework.h.
#include <setjmp.h>

#include "../src/internal.h"

typedef framework_list_u32_t u32s;
typedef framework_list_u64_t u64s;
typedef framework_list_s32_t s32s;
typedef framework_list_u8_t bytes;
typedef framework_list_string_t strings;
typedef framework_string_t string;
typedef framework_list_tuple2_string_string_t attributes;
typedef framework_list_tuple2_string_u64_t limits;
typedef kelson_scheduler_outcome_result_string_string_t result;
#define COLUMNS(table) kelson_scheduler_tables_##table##_columns_t

// ---- To JSON ------------------------------------------------------------------------------------

static const char *of_number(uint64_t number) {
    return kelson_format("%" PRIu64, number);
}

static const char *of_signed(int32_t number) {
    return kelson_format("%" PRId32, number);
}

static const char *of_string(const string *text) {
    return kelson_quote(kelson_format("%.*s", (int)text->len, KL_TEXT(*text)));
}

static const char *of_result(const result *it) {
    return kelson_format("{\"%s\":%s}", it->is_err ? "err" : "ok", of_string(&it->val.ok));
}

#define WRITER(type, format, item)                                                                 \
    static const char *of_##type(const type *list) {                                               \
        kelson_text json = {0};                                                                    \
        for (size_t row = 0; row < list->len; row++) kelson_append(&json, "," format, item);       \
        return kelson_format("[%s]", json.size ? json.chars + 1 : "");                             \
    }

WRITER(bytes, "%d", list->ptr[row])
WRITER(s32s, "%" PRId32, list->ptr[row])
WRITER(u32s, "%" PRIu32, list->ptr[row])
WRITER(u64s, "%" PRIu64, list->ptr[row])
WRITER(strings, "%s", of_string(&list->ptr[row]))

#define JSON(value)                                                                                \
    _Generic(value, uint32_t: of_number, uint64_t: of_number, string *: of_string,                 \
             result *: of_result, bytes *: of_bytes, s32s *: of_s32s, u32s *: of_u32s,             \
             u64s *: of_u64s, strings *: of_strings, int32_t: of_signed)(value)

// ---- From JSON ----------------------------------------------------------------------------------
//
// Readers return whether there is a value. As in a component, it is in scratch memory and has a NUL
// behind it.

static uint64_t number_of(kelson_json json) {
    return strtoull(json.text, NULL, 10);
}

static string string_of(kelson_json json) {
    const char *text = kelson_json_string(json);
    return text ? *KL_STRING(text) : (string){0};
}

static framework_tuple2_string_string_t attribute_of(kelson_json pair) {
    return (framework_tuple2_string_string_t){string_of(kelson_json_at(pair, "/0")),
                                              string_of(kelson_json_at(pair, "/1"))};
}

static framework_tuple2_string_u64_t limit_of(kelson_json pair) {
    return (framework_tuple2_string_u64_t){string_of(kelson_json_at(pair, "/0")),
                                           number_of(kelson_json_at(pair, "/1"))};
}

static bool read_string(string *into, kelson_json json) {
    *into = string_of(json);
    return into->ptr != NULL;
}

#define READER(type, item_of)                                                                      \
    static bool read_##type(type *into, kelson_json json) {                                        \
        size_t count = 0;                                                                          \
        for (kelson_item it = {0}; kelson_json_next(json, &it);) count++;                          \
        *into = (type){kelson_alloc(count * sizeof *into->ptr + 1, 1), 0};                         \
        for (kelson_item it = {0}; kelson_json_next(json, &it);) KL_ADD(*into, item_of(it.value)); \
        return *json.text == '[';                                                                  \
    }

READER(bytes, number_of)
READER(s32s, number_of)
READER(u32s, number_of)
READER(u64s, number_of)
READER(strings, string_of)
READER(attributes, attribute_of)
READER(limits, limit_of)

#define READ(into, json)                                                                           \
    _Generic(into, string *: read_string, bytes *: read_bytes, s32s *: read_s32s,                  \
             u32s *: read_u32s, u64s *: read_u64s, strings *: read_strings,                        \
             attributes *: read_attributes, limits *: read_limits)(into, json)

// The treaty calls `template_id` template-id, and `template_` template.
static kelson_json column(kelson_json rows, const char *member) {
    char *name = kl_copy(&kl_scratch, member, strlen(member));
    for (char *at = name; (at = strchr(at, '_'));) *at = at[1] ? '-' : '\0';
    return kl_member(rows, name);
}

#define COLUMN(member) READ(&ret->member, column(rows, #member))

// ---- Exports ------------------------------------------------------------------------------------

static kl_say *say;
static jmp_buf trapped;
static const char *last_words;

void kl_trap(const char *why) {
    last_words = kelson_quote(why);
    longjmp(trapped, 1);
}

// Returns the line that ends the call.
static const char *run(const char *export, kelson_json arguments) {
    kelson_json first = kelson_json_at(arguments, "/0"), second = kelson_json_at(arguments, "/1");
    string text = {0};
    bool is_ok;
    if (strcmp(export, "ask") == 0) {
        string question = string_of(first), about = string_of(second);
        is_ok = exports_kelson_scheduler_scheduler_ask(&question, &about, &text, &text);
    } else if (strcmp(export, "restore") == 0) {
        is_ok = exports_kelson_scheduler_scheduler_restore(&text);
    } else {
        is_ok = exports_kelson_scheduler_scheduler_turn(
            number_of(first), number_of(second), number_of(kelson_json_at(arguments, "/2")), &text);
    }
    const char *line = of_result(&(result){!is_ok, {text}});
    free(text.ptr);
    return line;
}

__attribute__((visibility("default"))) kl_entry kl_serve;

kelson_json kl_serve(kelson_json call, kl_say *to_kelson) {
    say = to_kelson;
    if (setjmp(trapped)) return say(kelson_format("{\"trap\":%s}", last_words));
    return say(run(kelson_json_string(kl_member(call, "export")), kl_member(call, "arguments")));
}

// ---- Imports ------------------------------------------------------------------------------------

// Takes the name of an import, and its arguments up to a NULL.
static kelson_json call_import(const char *const *words) {
    kelson_text line = {0};
    kelson_append(&line, "{\"import\":\"%s\",\"arguments\":[", words[0]);
    for (size_t at = 1; words[at]; at++) kelson_append(&line, "%s%s", at > 1 ? "," : "", words[at]);
    kelson_append(&line, "]}");
    kelson_json answer = say(line.chars), value = kl_member(answer, "result");
    if (!value.text) kl_trap(kelson_json_string(kl_member(answer, "trap")));
    return value;
}

#define CALL(...) call_import((const char *const[]){__VA_ARGS__, NULL})

void kelson_scheduler_tables_workloads(uint32_t page, COLUMNS(workload) *ret) {
    kelson_json rows = CALL("tables.workloads", JSON(page));
    COLUMN(id), COLUMN(generation), COLUMN(good_generation), COLUMN(quarantined_generation),
    COLUMN(template_id), COLUMN(good_template_id), COLUMN(generation_since), COLUMN(kind),
    COLUMN(workload_flags);
}

bool kelson_scheduler_tables_workload_spec(uint64_t workload, uint64_t generation, string *ret) {
    return READ(ret, CALL("tables.workload-spec", JSON(workload), JSON(generation)));
}

bool kelson_scheduler_tables_workload_name(uint64_t workload, string *ret) {
    return READ(ret, CALL("tables.workload-name", JSON(workload)));
}

void kelson_scheduler_tables_tasks(uint32_t page, COLUMNS(task) *ret) {
    kelson_json rows = CALL("tables.tasks", JSON(page));
    COLUMN(id), COLUMN(workload), COLUMN(generation), COLUMN(template_), COLUMN(template_id),
    COLUMN(slot), COLUMN(agent), COLUMN(task_state), COLUMN(health), COLUMN(task_flags),
    COLUMN(state_since), COLUMN(healthy_since), COLUMN(exit_code), COLUMN(attempts);
}

void kelson_scheduler_tables_task_deadlines(uint32_t page, u64s *ret) {
    READ(ret, CALL("tables.task-deadlines", JSON(page)));
}

bool kelson_scheduler_tables_task_end(uint64_t task, string *ret) {
    return READ(ret, CALL("tables.task-end", JSON(task)));
}

void kelson_scheduler_tables_task_endpoints(u64s *task, COLUMNS(endpoint) *ret) {
    kelson_json rows = CALL("tables.task-endpoints", JSON(task));
    COLUMN(task), COLUMN(address), COLUMN(port_name), COLUMN(port);
}

void kelson_scheduler_tables_agents(uint32_t page, COLUMNS(agent) *ret) {
    kelson_json rows = CALL("tables.agents", JSON(page));
    COLUMN(agent), COLUMN(agent_state), COLUMN(agent_since), COLUMN(agent_deadline),
    COLUMN(free_cpus), COLUMN(free_memory), COLUMN(free_disk);
}

bool kelson_scheduler_tables_agent_attributes(uint32_t agent, attributes *ret) {
    return READ(ret, CALL("tables.agent-attributes", JSON(agent)));
}

void kelson_scheduler_tables_resource_names(strings *ret) {
    READ(ret, CALL("tables.resource-names"));
}

void kelson_scheduler_tables_agent_resource(uint32_t page, uint32_t place, COLUMNS(resource) *ret) {
    kelson_json rows = CALL("tables.agent-resource", JSON(page), JSON(place));
    COLUMN(total), COLUMN(free);
}

void kelson_scheduler_tables_agent_devices(u32s *agent, string *name, COLUMNS(device) *ret) {
    kelson_json rows = CALL("tables.agent-devices", JSON(agent), JSON(name));
    COLUMN(agent), COLUMN(free);
}

void kelson_scheduler_tables_agent_device_ids(u32s *agent, string *name, strings *ret) {
    READ(ret, CALL("tables.agent-device-ids", JSON(agent), JSON(name)));
}

void kelson_scheduler_tables_volumes(uint64_t workload, uint64_t generation, uint32_t template,
                                     uint32_t page, COLUMNS(volume) *ret) {
    kelson_json rows = CALL("tables.volumes", JSON(workload), JSON(generation), JSON(template),
                            JSON(page));
    COLUMN(slot), COLUMN(agent);
}

void kelson_scheduler_tables_suitable_agents(uint64_t workload, uint64_t generation,
                                             uint32_t template, uint32_t after,
                                             COLUMNS(suitable) *ret) {
    kelson_json rows = CALL("tables.suitable-agents", JSON(workload), JSON(generation),
                            JSON(template), JSON(after));
    COLUMN(agent), COLUMN(suitable_flags);
}

void kelson_scheduler_tables_slot_plan(uint64_t workload, uint32_t count, uint32_t options,
                                       uint32_t max_unavailable, uint32_t max_surge,
                                       uint64_t min_healthy, uint64_t backoff_initial,
                                       uint32_t backoff_factor, uint64_t backoff_max,
                                       COLUMNS(slot_plan) *ret) {
    kelson_json rows = CALL("tables.slot-plan", JSON(workload), JSON(count), JSON(options),
                            JSON(max_unavailable), JSON(max_surge), JSON(min_healthy),
                            JSON(backoff_initial), JSON(backoff_factor), JSON(backoff_max));
    COLUMN(task), COLUMN(action), COLUMN(slot), COLUMN(agent), COLUMN(wake_at);
    COLUMN(fuel);
}

void kelson_scheduler_tables_slot_status(uint64_t workload, uint32_t waiting, string *shape,
                                         COLUMNS(slot_status) *ret) {
    kelson_json rows = CALL("tables.slot-status", JSON(workload), JSON(waiting), JSON(shape));
    COLUMN(health), COLUMN(rollout), COLUMN(reason), COLUMN(message);
    COLUMN(healthy), COLUMN(stale);
}

uint32_t kelson_scheduler_tables_pages(uint32_t table) {
    return number_of(CALL("tables.pages", JSON(table)));
}

void kelson_scheduler_tables_offers(uint32_t page, COLUMNS(offer) *ret) {
    kelson_json rows = CALL("tables.offers", JSON(page));
    COLUMN(offer), COLUMN(key), COLUMN(agent), COLUMN(count);
}

void kelson_scheduler_tables_offer_demands(uint32_t page, COLUMNS(offer_demand) *ret) {
    kelson_json rows = CALL("tables.offer-demands", JSON(page));
    COLUMN(workload), COLUMN(generation), COLUMN(template_);
}

void kelson_scheduler_tables_refusals(uint32_t page, COLUMNS(refusal) *ret) {
    kelson_json rows = CALL("tables.refusals", JSON(page));
    COLUMN(group), COLUMN(subject), COLUMN(reason);
}

void kelson_scheduler_tables_refusal_details(uint32_t page, COLUMNS(refusal_detail) *ret) {
    kelson_json rows = CALL("tables.refusal-details", JSON(page));
    COLUMN(operation), COLUMN(code), COLUMN(slot);
}

void kelson_scheduler_tables_calls(uint32_t page, COLUMNS(call) *ret) {
    kelson_json rows = CALL("tables.calls", JSON(page));
    COLUMN(call), COLUMN(call_since), COLUMN(verb), COLUMN(caller);
}

bool kelson_scheduler_tables_call_arguments(uint64_t call, string *ret) {
    return READ(ret, CALL("tables.call-arguments", JSON(call)));
}

void kelson_scheduler_tables_messages(uint32_t page, COLUMNS(message) *ret) {
    kelson_json rows = CALL("tables.messages", JSON(page));
    COLUMN(task), COLUMN(message), COLUMN(body);
}

void kelson_scheduler_tables_config(string *ret) {
    READ(ret, CALL("tables.config"));
}

void kelson_scheduler_outcome_launch(u32s *group, u64s *workload, u64s *generation, u32s *template,
                                     u32s *slot, u32s *offer) {
    CALL("outcome.launch", JSON(group), JSON(workload), JSON(generation), JSON(template),
         JSON(slot), JSON(offer));
}

void kelson_scheduler_outcome_launch_environment(u32s *row, strings *name, strings *value) {
    CALL("outcome.launch-environment", JSON(row), JSON(name), JSON(value));
}

void kelson_scheduler_outcome_launch_resources(u32s *row, strings *name, u64s *amount) {
    CALL("outcome.launch-resources", JSON(row), JSON(name), JSON(amount));
}

void kelson_scheduler_outcome_kill(u32s *group, u64s *task, u32s *reason) {
    CALL("outcome.kill", JSON(group), JSON(task), JSON(reason));
}

void kelson_scheduler_outcome_forget(u32s *group, u64s *task) {
    CALL("outcome.forget", JSON(group), JSON(task));
}

void kelson_scheduler_outcome_set_status(uint32_t group, uint64_t workload, uint64_t generation,
                                         uint32_t health, uint32_t rollout, string *reason,
                                         string *message) {
    CALL("outcome.set-status", JSON(group), JSON(workload), JSON(generation), JSON(health),
         JSON(rollout), JSON(reason), JSON(message));
}

void kelson_scheduler_outcome_set_good_generation(uint32_t group, uint64_t workload,
                                                  uint64_t generation) {
    CALL("outcome.set-good-generation", JSON(group), JSON(workload), JSON(generation));
}

void kelson_scheduler_outcome_quarantine(uint32_t group, uint64_t workload, uint64_t generation,
                                         string *reason) {
    CALL("outcome.quarantine", JSON(group), JSON(workload), JSON(generation), JSON(reason));
}

void kelson_scheduler_outcome_reply(uint32_t group, uint64_t call, result *answer) {
    CALL("outcome.reply", JSON(group), JSON(call), JSON(answer));
}

void kelson_scheduler_outcome_send(uint32_t group, uint64_t task, string *body) {
    CALL("outcome.send", JSON(group), JSON(task), JSON(body));
}

void kelson_scheduler_outcome_demand(u64s *key, u64s *workload, u64s *generation, u32s *template,
                                     u32s *count, u32s *placement, s32s *priority) {
    CALL("outcome.demand", JSON(key), JSON(workload), JSON(generation), JSON(template), JSON(count),
         JSON(placement), JSON(priority));
}

void kelson_scheduler_outcome_change_demand(u64s *key, u64s *workload, u64s *generation,
                                            u32s *template, u32s *count, u32s *placement,
                                            s32s *priority) {
    CALL("outcome.change-demand", JSON(key), JSON(workload), JSON(generation), JSON(template),
         JSON(count), JSON(placement), JSON(priority));
}

void kelson_scheduler_outcome_demand_agent(u64s *key, u32s *agent) {
    CALL("outcome.demand-agent", JSON(key), JSON(agent));
}

void kelson_scheduler_outcome_demand_choices(u64s *key, u32s *most) {
    CALL("outcome.demand-choices", JSON(key), JSON(most));
}

void kelson_scheduler_outcome_demand_together(u64s *key, u32s *min, u64s *until) {
    CALL("outcome.demand-together", JSON(key), JSON(min), JSON(until));
}

void kelson_scheduler_outcome_demand_sparing(u64s *key) {
    CALL("outcome.demand-sparing", JSON(key));
}

void kelson_scheduler_outcome_add_demand(uint64_t workload, uint64_t generation, uint32_t tag,
                                         u32s *agent, u32s *count, uint32_t options,
                                         int32_t priority, uint32_t choices, uint32_t min,
                                         uint64_t until) {
    CALL("outcome.add-demand", JSON(workload), JSON(generation), JSON(tag), JSON(agent),
         JSON(count), JSON(options), JSON(priority), JSON(choices), JSON(min), JSON(until));
}

void kelson_scheduler_outcome_sync_demand(u64s *workload) {
    CALL("outcome.sync-demand", JSON(workload));
}

uint64_t kelson_scheduler_outcome_bytes_left(void) {
    return number_of(CALL("outcome.bytes-left"));
}

uint32_t kelson_scheduler_outcome_operations_left(void) {
    return number_of(CALL("outcome.operations-left"));
}

void kelson_scheduler_outcome_prices(u32s *ret) {
    READ(ret, CALL("outcome.prices"));
}

void kelson_scheduler_outcome_wake_at(uint64_t at) {
    CALL("outcome.wake-at", JSON(at));
}

void kelson_scheduler_outcome_wake_at_wall(uint64_t at) {
    CALL("outcome.wake-at-wall", JSON(at));
}

void kelson_scheduler_outcome_note(uint64_t workload, string *text) {
    CALL("outcome.note", JSON(workload), JSON(text));
}

bool kelson_scheduler_state_get(string *key, bytes *ret) {
    return READ(ret, CALL("state.get", JSON(key)));
}

void kelson_scheduler_state_set(uint32_t group, string *key, bytes *value) {
    CALL("state.set", JSON(group), JSON(key), JSON(value));
}

void kelson_scheduler_state_delete(uint32_t group, string *key) {
    CALL("state.delete", JSON(group), JSON(key));
}

uint64_t kelson_scheduler_state_bytes_left(void) {
    return number_of(CALL("state.bytes-left"));
}

void kelson_scheduler_state_list(string *prefix, string *after, strings *ret) {
    READ(ret, CALL("state.list", JSON(prefix), JSON(after)));
}

uint64_t kelson_scheduler_clock_now(void) {
    return number_of(CALL("clock.now"));
}

uint64_t kelson_scheduler_clock_wall(void) {
    return number_of(CALL("clock.wall"));
}

uint64_t kelson_scheduler_clock_seed(void) {
    return number_of(CALL("clock.seed"));
}

uint64_t kelson_scheduler_clock_turn_no(void) {
    return number_of(CALL("clock.turn-no"));
}

void kelson_scheduler_limits_all(limits *ret) {
    READ(ret, CALL("limits.all"));
}

void kelson_scheduler_log_write(uint32_t level, string *line) {
    CALL("log.write", JSON(level), JSON(line));
}
