// Does what the suite says, with the SDK's bindings: ../treaty/README.md. A value is its JSON.
#include ".kelson/sdk/src/internal.h"

typedef const char *value;

#define CALL(function, ...) kelson_scheduler_##function(__VA_ARGS__)
#define EACH(it, json) for (kelson_item it = {0}; kelson_json_next(json, &it);)
#define IS(word) (strcmp(name, word) == 0)

enum { OWN_GROUP = 9999, MOST_ARGUMENTS = 16 };

// ---- From values to the types of the bindings ---------------------------------------------------

static kelson_json json_of(value it) {
    return (kelson_json){it, strlen(it)};
}

static uint64_t number_of(value it) {
    return *it == '-' ? -strtoull(it + 1, NULL, 10) : strtoull(it, NULL, 10);
}

static char *text_of(value it) {
    return (char *)(*it == '"' ? kelson_json_string(json_of(it)) : it);
}

static framework_string_t *string_of(const char *text) {
    framework_string_t *string = kelson_alloc(1, sizeof *string);
    framework_string_set(string, text);
    return string;
}

static size_t count_of(kelson_json list) {
    size_t count = 0;
    EACH(it, list) count++;
    return count;
}

#define LIST_OF(type, item)                                                                        \
    static framework_list_##type##_t *type##_list(value from) {                                    \
        kelson_json json = json_of(from);                                                          \
        framework_list_##type##_t *list = kelson_alloc(1, sizeof *list);                           \
        list->ptr = kelson_alloc(count_of(json), sizeof *list->ptr);                               \
        EACH(it, json) list->ptr[list->len++] = item;                                              \
        return list;                                                                               \
    }
LIST_OF(u32, number_of(it.value.text))
LIST_OF(s32, number_of(it.value.text))
LIST_OF(u64, number_of(it.value.text))
LIST_OF(string, *string_of(kelson_json_string(it.value)))

// The argument at a place.
#define N(place) number_of(a[place])
#define S(place) string_of(text_of(a[place]))
#define U32(place) u32_list(a[place])
#define U64(place) u64_list(a[place])

// ---- And back -----------------------------------------------------------------------------------

static value number(int64_t it) {
    return kelson_format("%lld", (long long)it);
}

static value string(framework_string_t it) {
    return kelson_quote(KL_TEXT(it));
}

static value attribute(framework_tuple2_string_string_t it) {
    return kelson_format("[%s,%s]", string(it.f0), string(it.f1));
}

static value limit(framework_tuple2_string_u64_t it) {
    return kelson_format("[%s,%s]", string(it.f0), number(it.f1));
}

static void add(kelson_text *items, value item) {
    kelson_append(items, items->size ? ",%s" : "%s", item);
}

static value list(kelson_text items) {
    return kelson_format("[%s]", items.size ? items.chars : "");
}

// `"template-id":[…]` of `template_id`, and `"template":[…]` of `template_`.
static value field(const char *member, value column) {
    char *name = kl_copy(&kl_scratch, member, strlen(member));
    for (char *at = name; *at; at++)
        if (*at == '_') *at = at[1] ? '-' : '\0';
    return kelson_format("\"%s\":%s", name, column);
}

#define LIST(of, item)                                                                             \
    ({                                                                                             \
        kelson_text items = {0};                                                                   \
        for (size_t row = 0; row < (of).len; row++) add(&items, item((of).ptr[row]));              \
        list(items);                                                                               \
    })
#define NUMBERS(member) add(&fields, field(#member, LIST(got.member, number)))
#define TEXTS(member) add(&fields, field(#member, LIST(got.member, string)))

// A function of the treaty by its name: one that returns nothing, one that fills `got`, and one
// that fills it with columns.
#define DOES(word, ...) if (IS(word)) return CALL(__VA_ARGS__), "null"
#define GIVES(word, type, ...)                                                                     \
    if (IS(word)) return ({ framework_##type##_t got; __VA_ARGS__; })
#define TABLE(word, type, ...)                                                                     \
    if (IS(word)) return ({                                                                        \
        kelson_scheduler_tables_##type##_columns_t got;                                            \
        kelson_text fields = {0};                                                                  \
        __VA_ARGS__;                                                                               \
        kelson_format("{%s}", fields.chars);                                                       \
    })
#define MAYBE_TEXT(word, ...) GIVES(word, string, CALL(__VA_ARGS__, &got) ? string(got) : "null")

// ---- Functions; each of these returns NULL for a name that is not its own -----------------------

static value reads(const char *name, value *a) {
    TABLE("tables.workloads", workload, CALL(tables_workloads, N(0), &got), NUMBERS(id),
          NUMBERS(generation), NUMBERS(good_generation), NUMBERS(quarantined_generation),
          NUMBERS(template_id), NUMBERS(good_template_id), NUMBERS(generation_since),
          NUMBERS(kind), NUMBERS(workload_flags));
    TABLE("tables.tasks", task, CALL(tables_tasks, N(0), &got), NUMBERS(id), NUMBERS(workload),
          NUMBERS(generation), NUMBERS(template_), NUMBERS(template_id), NUMBERS(slot),
          NUMBERS(agent), NUMBERS(task_state), NUMBERS(health), NUMBERS(task_flags),
          NUMBERS(state_since), NUMBERS(healthy_since), NUMBERS(exit_code), NUMBERS(attempts));
    TABLE("tables.task-endpoints", endpoint, CALL(tables_task_endpoints, U64(0), &got),
          NUMBERS(task), TEXTS(address), TEXTS(port_name), NUMBERS(port));
    TABLE("tables.agents", agent, CALL(tables_agents, N(0), &got), NUMBERS(agent),
          NUMBERS(agent_state), NUMBERS(agent_since), NUMBERS(agent_deadline), NUMBERS(free_cpus),
          NUMBERS(free_memory), NUMBERS(free_disk));
    TABLE("tables.agent-resource", resource, CALL(tables_agent_resource, N(0), N(1), &got),
          NUMBERS(total), NUMBERS(free));
    TABLE("tables.agent-devices", device, CALL(tables_agent_devices, U32(0), S(1), &got),
          NUMBERS(agent), NUMBERS(free));
    TABLE("tables.volumes", volume, CALL(tables_volumes, N(0), N(1), N(2), N(3), &got),
          NUMBERS(slot), NUMBERS(agent));
    TABLE("tables.suitable-agents", suitable,
          CALL(tables_suitable_agents, N(0), N(1), N(2), N(3), &got), NUMBERS(agent),
          NUMBERS(suitable_flags));
    TABLE("tables.slot-plan", slot_plan,
          CALL(tables_slot_plan, N(0), N(1), N(2), N(3), N(4), N(5), N(6), N(7), N(8), &got),
          NUMBERS(task), NUMBERS(action), NUMBERS(slot), NUMBERS(agent), NUMBERS(wake_at),
          NUMBERS(fuel));
    TABLE("tables.slot-status", slot_status, CALL(tables_slot_status, N(0), N(1), S(2), &got),
          NUMBERS(health), NUMBERS(rollout), TEXTS(reason), TEXTS(message), NUMBERS(healthy),
          NUMBERS(stale));
    TABLE("tables.offers", offer, CALL(tables_offers, N(0), &got), NUMBERS(offer), NUMBERS(key),
          NUMBERS(agent), NUMBERS(count));
    TABLE("tables.offer-demands", offer_demand, CALL(tables_offer_demands, N(0), &got),
          NUMBERS(workload), NUMBERS(generation), NUMBERS(template_));
    TABLE("tables.refusals", refusal, CALL(tables_refusals, N(0), &got), NUMBERS(group),
          NUMBERS(subject), TEXTS(reason));
    TABLE("tables.refusal-details", refusal_detail, CALL(tables_refusal_details, N(0), &got),
          NUMBERS(operation), NUMBERS(code), NUMBERS(slot));
    TABLE("tables.calls", call, CALL(tables_calls, N(0), &got), NUMBERS(call), NUMBERS(call_since),
          TEXTS(verb), TEXTS(caller));
    TABLE("tables.messages", message, CALL(tables_messages, N(0), &got), NUMBERS(task),
          NUMBERS(message), TEXTS(body));
    MAYBE_TEXT("tables.workload-spec", tables_workload_spec, N(0), N(1));
    MAYBE_TEXT("tables.workload-name", tables_workload_name, N(0));
    MAYBE_TEXT("tables.task-end", tables_task_end, N(0));
    MAYBE_TEXT("tables.call-arguments", tables_call_arguments, N(0));
    GIVES("tables.task-deadlines", list_u64, CALL(tables_task_deadlines, N(0), &got),
          LIST(got, number));
    GIVES("tables.agent-attributes", list_tuple2_string_string,
          CALL(tables_agent_attributes, N(0), &got) ? LIST(got, attribute) : "null");
    GIVES("tables.resource-names", list_string, CALL(tables_resource_names, &got),
          LIST(got, string));
    GIVES("tables.agent-device-ids", list_string, CALL(tables_agent_device_ids, U32(0), S(1), &got),
          LIST(got, string));
    GIVES("tables.config", string, CALL(tables_config, &got), string(got));
    GIVES("outcome.prices", list_u32, CALL(outcome_prices, &got), LIST(got, number));
    GIVES("state.get", list_u8, CALL(state_get, S(0), &got) ? kelson_quote(KL_TEXT(got)) : "null");
    GIVES("state.list", list_string, CALL(state_list, S(0), S(1), &got), LIST(got, string));
    GIVES("limits.all", list_tuple2_string_u64, CALL(limits_all, &got), LIST(got, limit));
    if (IS("outcome.bytes-left")) return number(CALL(outcome_bytes_left));
    if (IS("tables.pages")) return number(CALL(tables_pages, N(0)));
    if (IS("outcome.operations-left")) return number(CALL(outcome_operations_left));
    if (IS("state.bytes-left")) return number(CALL(state_bytes_left));
    if (IS("clock.now")) return number(CALL(clock_now));
    if (IS("clock.wall")) return number(CALL(clock_wall));
    if (IS("clock.seed")) return number(CALL(clock_seed));
    if (IS("clock.turn-no")) return number(CALL(clock_turn_no));
    return NULL;
}

static void set(uint32_t group, const char *key, const char *text) {
    CALL(state_set, group, string_of(key), &(framework_list_u8_t){(uint8_t *)text, strlen(text)});
}

static void reply(uint32_t group, uint64_t call, bool is_err, const char *text) {
    kelson_scheduler_outcome_result_string_string_t answer = {is_err, {*string_of(text)}};
    CALL(outcome_reply, group, call, &answer);
}

static value writes(const char *name, value *a) {
    DOES("outcome.launch", outcome_launch, U32(0), U64(1), U64(2), U32(3), U32(4), U32(5));
    DOES("outcome.launch-environment", outcome_launch_environment, U32(0), string_list(a[1]),
         string_list(a[2]));
    DOES("outcome.launch-resources", outcome_launch_resources, U32(0), string_list(a[1]), U64(2));
    DOES("outcome.kill", outcome_kill, U32(0), U64(1), U32(2));
    DOES("outcome.forget", outcome_forget, U32(0), U64(1));
    DOES("outcome.set-status", outcome_set_status, N(0), N(1), N(2), N(3), N(4), S(5), S(6));
    DOES("outcome.set-good-generation", outcome_set_good_generation, N(0), N(1), N(2));
    DOES("outcome.quarantine", outcome_quarantine, N(0), N(1), N(2), S(3));
    DOES("outcome.send", outcome_send, N(0), N(1), S(2));
    DOES("outcome.demand", outcome_demand, U64(0), U64(1), U64(2), U32(3), U32(4), U32(5),
         s32_list(a[6]));
    DOES("outcome.change-demand", outcome_change_demand, U64(0), U64(1), U64(2), U32(3), U32(4),
         U32(5), s32_list(a[6]));
    DOES("outcome.demand-agent", outcome_demand_agent, U64(0), U32(1));
    DOES("outcome.demand-choices", outcome_demand_choices, U64(0), U32(1));
    DOES("outcome.demand-together", outcome_demand_together, U64(0), U32(1), U64(2));
    DOES("outcome.demand-sparing", outcome_demand_sparing, U64(0));
    DOES("outcome.add-demand", outcome_add_demand, N(0), N(1), N(2), U32(3), U32(4), N(5), N(6),
         N(7), N(8), N(9));
    DOES("outcome.sync-demand", outcome_sync_demand, U64(0));
    DOES("outcome.wake-at", outcome_wake_at, N(0));
    DOES("outcome.wake-at-wall", outcome_wake_at_wall, N(0));
    DOES("outcome.note", outcome_note, N(0), S(1));
    DOES("state.delete", state_delete, N(0), S(1));
    DOES("log.write", log_write, N(0), S(1));
    if (IS("state.set")) return set(N(0), text_of(a[1]), text_of(a[2])), "null";
    if (IS("outcome.reply"))
        return reply(N(0), N(1), strcmp(text_of(a[2]), "err") == 0, text_of(a[3])), "null";
    return NULL;
}

static value at(value whole, value step) {
    kelson_json part = kelson_json_at(json_of(whole), kelson_format("/%s", text_of(step)));
    return part.text ? kl_copy(&kl_scratch, part.text, part.size) : "null";
}

// A text so many times between two marks; `less`: without so many of the last bytes.
static value repeated(size_t count, const char *text, size_t less, const char *marks) {
    size_t size = strlen(text);
    char *all = kelson_alloc(count * size + 3, 1);
    for (size_t place = 0; place < count * size; place++) all[1 + place] = text[place % size];
    all[0] = marks[0];
    all[1 + KL_LESS(count * size, less)] = marks[1];
    return all;
}

static value helps(const char *name, value *a) {
    kelson_text all = {0};
    if (IS("limit")) return number(kelson_limit(text_of(a[0])) + N(1));
    if (IS("add")) return number(N(0) + N(1));
    if (IS("mod")) return number(N(0) % N(1));
    if (IS("parse")) return text_of(a[0]);
    if (IS("size")) return number(*a[0] == '"' ? strlen(text_of(a[0])) : count_of(json_of(a[0])));
    if (IS("text")) return repeated(N(0), text_of(a[1]), 0, "\"\"");
    if (IS("times")) return repeated(N(0), kelson_format("%s,", a[1]), 1, "[]");
    if (IS("range")) {
        for (uint64_t left = N(0), next = N(1); left; left--) add(&all, number(next++));
        return list(all);
    }
    if (IS("join")) {
        while (*a) kelson_append(&all, "%s", text_of(*a++));
        return kelson_quote(all.chars);
    }
    if (IS("pick")) {
        for (value *step = a + 1; *step; step++) add(&all, at(a[0], *step));
        return list(all);
    }
    if (IS("at")) {
        for (value *step = a + 1; *step; step++) a[0] = at(a[0], *step);
        return a[0];
    }
    if (IS("described")) return number(strlen(kl_ask("describe", kelson_json_of("{}"))));
    if (IS("burn"))
        for (volatile uint64_t left = N(0);; left--)
            if (!left) return "null";
    return NULL;
}

static value evaluate(kelson_json script, uint64_t round) {
    kelson_text all = {0};
    if (*script.text == '[') {
        EACH(it, script) add(&all, evaluate(it.value, round));
        return list(all);
    }
    kelson_item only = {0};
    if (!kelson_json_next(script, &only)) return kl_copy(&kl_scratch, script.text, script.size);
    const char *name = kelson_json_string(only.key);
    if (IS("round")) return number(round);
    if (IS("each")) {
        uint64_t count = number_of(evaluate(kelson_json_at(only.value, "/0"), round));
        kelson_json body = kelson_json_at(only.value, "/1");
        for (round = 0; round < count; round++) add(&all, evaluate(body, round));
        return list(all);
    }
    value a[MOST_ARGUMENTS + 1] = {0}, got;
    size_t count = 0;
    EACH(it, only.value) a[count++] = evaluate(it.value, round);
    if ((got = helps(name, a)) || (got = writes(name, a)) || (got = reads(name, a))) return got;
    kelson_panic("there is no function %s", name);
}

// ---- Verbs --------------------------------------------------------------------------------------

const char *suite_query(const kelson_work *work, const kelson_request *request) {
    (void)work;
    return evaluate(request->arguments, 0);
}

static void go_on(uint64_t call, kelson_json scripts) {
    framework_list_u8_t kept;
    uint64_t done = CALL(state_get, string_of("~"), &kept) ? number_of(KL_TEXT(kept)) : 0;
    bool is_last = done + 1 == count_of(scripts);
    if (is_last) CALL(state_delete, OWN_GROUP, string_of("~"));
    else set(OWN_GROUP, "~", number(done + 1));
    value got = evaluate(kelson_json_at(scripts, kelson_format("/%s", number(done))), done);
    if (is_last) reply(OWN_GROUP + 1, call, false, got);
    else CALL(outcome_wake_at, 0);
}

// This and the next go over the weak ones of the SDK.
const char *kl_on_describe(void) {
    const char *text = kl_describe();
    size_t most = kelson_limit("description-bytes");
    return memcpy(memset(kelson_alloc(most + 1, 1), ' ', most), text, strlen(text));
}

void kl_on_turn(void) {
    framework_string_t text;
    CALL(tables_config, &text);
    if (strcmp(KL_TEXT(text), "{\"greeting\":\"suite\"}") != 0) return kl_take_turn();
    kelson_scheduler_tables_call_columns_t calls;
    CALL(tables_calls, 0, &calls);
    for (size_t row = 0; row < calls.call.len; row++) {
        const char *name = KL_TEXT(calls.verb.ptr[row]);
        if (IS("wait")) continue;
        CALL(tables_call_arguments, calls.call.ptr[row], &text);
        if (IS("do")) go_on(calls.call.ptr[row], json_of(KL_TEXT(text)));
        else evaluate(json_of(KL_TEXT(text)), 0);
    }
}
