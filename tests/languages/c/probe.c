// Drives every imported function of the treaty through the SDK's public API. Answers and notes tell
// what it has seen, so that the transcript holds it.
#include <assert.h>
#include <inttypes.h>
#include <kelson.h>
#include <string.h>

const char *check_sdk(const kelson_work *work, const kelson_request *request);
const char *suite_query(const kelson_work *work, const kelson_request *request);

typedef struct {
    uint32_t count;
    enum { SLOTS, CHOOSY, GANG, TALKER } how;
    kelson_backoff backoff;
    kelson_rolling update;
} probe;

static const kelson_field probe_fields[] = {
    {KELSON_FIELD("count", probe, count), .by_default = "1", .max = 1000, .is_count = true},
    {KELSON_FIELD("how", probe, how), .by_default = "slots",
     .choices = (const char *const[]){"slots", "choosy", "gang", "talker", NULL}},
    {KELSON_FIELD("backoff", probe, backoff)},
    // Not `update`: the kernel reads that too, and no task of the suite would give way.
    {KELSON_FIELD("rolling", probe, update)},
    {0},
};

typedef struct {
    const char *greeting;
    kelson_duration pause;
} settings;

static const kelson_field settings_fields[] = {
    {KELSON_FIELD("greeting", settings, greeting), .by_default = "hello"},
    {KELSON_FIELD("pause", settings, pause), .by_default = "1m30s"},
    {0},
};

static void prepare(const kelson_work *work, kelson_slot slot, void *context) {
    kelson_set_variable("RANK", "%s-%s-%u", (const char *)context, work->name, slot.slot);
    kelson_take_less("memory", 64 << 20);
}

static double last_agent_first(const kelson_work *work, uint32_t agent, void *context) {
    (void)work, (void)context;
    return agent;
}

static void start_by_hand(const kelson_work *work, const probe *spec) {
    kelson_slot *slots = kelson_alloc(spec->count, sizeof *slots);
    size_t count = 0;
    for (uint32_t slot = work->task_count; slot < spec->count; slot++) slots[count++].slot = slot;
    kelson_start_options options = {.prepare = prepare, .context = "rank", .is_sparing = true};
    if (spec->how == CHOOSY) options.choices = 8, options.score = last_agent_first;
    else options.together = spec->count, options.hold_until = work->generation_since + 600000;
    kelson_unmet unmet = kelson_start(work, slots, count, &options);
    kelson_say(work, (kelson_status){
        .health = unmet.count ? KELSON_PROGRESSING : KELSON_HEALTHY,
        .message = kelson_format("%zu wait", unmet.count),
    });
}

// Says more than a turn holds, and then keeps as much as there is always room for. It is said to
// nobody, so all is refused and the transcript stays short.
static void talk(const kelson_work *work) {
    size_t refused;
    kelson_refusals(&refused);
    if (refused) kelson_keep(work, "done", "true");
    if (kelson_kept(work, "done").text) return;
    kelson_task nobody = {.id = 1ull << 50};
    while (kelson_send(&nobody, kelson_format("\"%04000d\"", 0))) {}
    while (kelson_send(&nobody, kelson_format("\"%0500d\"", 0))) {}
    assert(kelson_keep(work, "far", kelson_format("\"%02000d\"", 0)));
}

static void tend(const kelson_work *work) {
    const probe *spec = work->spec;
    if (spec->how == TALKER) talk(work);
    size_t count;
    const kelson_refusal *refusals = kelson_refusals(&count);
    for (const kelson_refusal *it = refusals; it < refusals + count; it++)
        if (it->subject == work->id)
            kelson_note(work, "refused: operation %d, code %d, slot %u: %s", it->operation,
                        it->code, it->slot, it->reason);
    double bell;
    if (kelson_json_number(kelson_kept(work, "bell"), &bell)) {
        if (bell > kelson_wall()) kelson_wake_at_wall(work, (uint64_t)bell);
        else if (kelson_keep(work, "bell", NULL)) kelson_note(work, "the bell rings");
    }
    if (spec->how != SLOTS) start_by_hand(work, spec);
    else kelson_keep_slots(work, (kelson_slots){spec->count, false, &spec->backoff, &spec->update});
}

static void tend_everywhere(const kelson_work *work) {
    kelson_keep_slots(work, (kelson_slots){.is_per_agent = true});
}

static const kelson_constraint of_trainers[] = {
    KELSON_IS("gpu", "a100"),
    KELSON_LIKE("disk", "ssd*"),
    KELSON_UNLIKE("os", "bsd"),
    KELSON_UNIQUE("machine"),
    KELSON_MAX_PER("rack", 2),
    KELSON_CLUSTER("region"),
    KELSON_GROUP_BY("zone", 1),
    {0},
};

static void tend_trainer(const kelson_work *work) {
    kelson_keep_slots(work, (kelson_slots){.count = 2});
}

// Wants something else every second, of which nothing ever has room.
static void tend_restless(const kelson_work *work) {
    kelson_slot slots[8] = {0};
    uint64_t second = kelson_now() / 1000;
    for (uint32_t slot = 0; slot < 8; slot++) slots[slot] = (kelson_slot){slot, slot % 3};
    kelson_start(work, slots, 1 + second % 8, NULL);
    kelson_keep(work, "second", kelson_format("%" PRIu64, second));
    kelson_alloc(20000, 1);
    kelson_wake_at(work, (second + 1) * 1000);
}

static void validate(const void *spec, kelson_json whole) {
    (void)whole;
    if (((const probe *)spec)->count == 13) kelson_problem("/count", "%d is unlucky", 13);
    if (((const probe *)spec)->count == 7)
        for (int told = 0; told < 101; told++) kelson_problem("/count", "seven is unlucky");
}

static void hear(const kelson_work *work, const kelson_task *task, const kelson_message *said,
                 size_t count) {
    const settings *config = kelson_config();
    kelson_json body = said[count - 1].body;
    kelson_keep(work, "said", kelson_format("%.*s", (int)body.size, body.text));
    kelson_send(task, kelson_quote(config->greeting));
    kelson_log(KELSON_INFO, "heard message %" PRIu64, said[count - 1].number);
}

static const char *ring(const kelson_work *work, const kelson_request *request) {
    const settings *config = kelson_config();
    assert(*request->caller && request->since <= kelson_now());
    kelson_keep(work, "bell", kelson_format("%" PRIu64, kelson_wall() + config->pause.ms));
    return kelson_write(settings_fields, config);
}

static const char *judge(const kelson_work *work, const kelson_request *request) {
    bool is_good;
    if (!kelson_json_bool(kelson_json_at(request->arguments, "/good"), &is_good))
        return kelson_fail("say whether it is good");
    if (is_good) kelson_set_good(work, work->generation);
    else kelson_quarantine(work, work->generation, "Judged");
    return NULL;
}

static const char *look(const kelson_work *work, const kelson_request *request) {
    (void)request;
    kelson_text seen = {0};
    size_t count;
    kelson_json said = kelson_kept(work, "said");
    const char *memory = kelson_json_string(
        kelson_json_at(kelson_spec_of(work, work->generation), "/resources/memory"));
    kelson_append(&seen, "%s; said %.*s; good %d", memory, (int)said.size, said.text,
                  work->good_generation == work->generation);
    const kelson_endpoint *ends = kelson_endpoints(work, &count);
    for (const kelson_endpoint *it = ends; it < ends + count; it++)
        kelson_append(&seen, "; port %s %d", it->name, *it->address && it->port);
    kelson_volumes(work, work->generation, &count);
    kelson_append(&seen, "; %zu with volumes", count);
    kelson_kept_names(work, "sa", &count);
    kelson_append(&seen, "; %zu kept", count);
    for (const kelson_task *it = work->tasks; it < work->tasks + work->task_count; it++) {
        kelson_append(&seen, "; %u on %s", it->slot, kelson_attribute_of(it->agent, "machine"));
        if (kelson_has_ended(it)) kelson_append(&seen, " %s", kelson_end_of(it));
    }
    return kelson_quote(seen.chars);
}

static const char *mark(const kelson_work *work, const kelson_request *request) {
    assert(!work && kelson_state_left() > 0 && kelson_turn_number() > 0);
    assert(kelson_random() != kelson_random());
    const char *key = kelson_json_string(request->arguments);
    kelson_state_set(key, kelson_state_get(key).text ? NULL : "true");
    size_t count;
    const char *const *keys = kelson_state_keys("", &count);
    return kelson_quote(count ? keys[count - 1] : NULL);
}

static const char *survey(const kelson_work *work, const kelson_request *request) {
    (void)work, (void)request;
    kelson_text seen = {0};
    size_t count, devices, named;
    kelson_append(&seen, "%" PRIu64 " operations", kelson_limit("operations"));
    const uint64_t *ids = kelson_workloads(&count);
    for (size_t place = 0; place < count; place++)
        kelson_append(&seen, "; %s", kelson_view(ids[place])->name);
    const kelson_agent *agents = kelson_agents(&count);
    for (const kelson_agent *it = agents; it < agents + count; it++) {
        assert(kelson_agent_of(it->id)->free_cpus == it->free_cpus);
        if (!it->supply_count) continue;
        kelson_devices(it->id, it->supplies->name, &devices);
        const char *const *names = kelson_device_ids(it->id, it->supplies->name, &named);
        assert(named == devices && (!named || strcmp(names[0], "0") == 0));
        kelson_append(&seen, "; %" PRIu64 " of %s in %zu", it->supplies->total, it->supplies->name,
                      devices);
    }
    return kelson_quote(seen.chars);
}

const kelson_framework kelson_this_framework = {
    .name = "probe",
    .version = "0.1.0",
    .config = settings_fields,
    .kinds = (const kelson_kind[]){
        {.name = "Probe", .fields = probe_fields, .tend = tend, .validate = validate, .hear = hear,
         .calls = (const kelson_verb[]){{"ring", ring}, {"judge", judge}, {0}},
         .queries = (const kelson_verb[]){{"look", look}, {0}}},
        {.name = "Everywhere", .is_per_agent = true, .tend = tend_everywhere},
        {.name = "Restless", .tend = tend_restless},
        {.name = "Trainer", .constraints = of_trainers, .tend = tend_trainer},
        {0},
    },
    .calls = (const kelson_verb[]){{"mark", mark}, {0}},
    .queries = (const kelson_verb[]){
        {"survey", survey}, {"check", check_sdk}, {"read", suite_query}, {0},
    },
};
