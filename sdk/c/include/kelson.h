// Kelson's SDK for schedulers in C.
//
// A scheduler declares kinds by tables of fields, has a function that tends one workload, and
// defines `kelson_this_framework`. docs/schedulers/c.md walks through one.
//
// Memory: what these functions return, and all that your functions are handed, lives until your
// function returns to the SDK. Free none of it, and put none of it into a static variable. An
// instance may be dropped between any two turns: what must last is kept with `kelson_keep`.
//
// Texts are UTF-8 and end with NUL. Tables end with `{0}`. Times are in ms. In rows and options,
// 0 and NULL mean "none". An enum in a row may hold a number of a later kernel.
#ifndef KELSON_H
#define KELSON_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define KELSON_PRINTF(at) __attribute__((format(printf, at, at + 1)))

// ---- Memory, texts, the log ---------------------------------------------------------------------

/// Gives zeroed memory for `count` things. It never returns NULL.
void *kelson_alloc(size_t count, size_t size);

/// Makes a text as printf does.
const char *kelson_format(const char *format, ...) KELSON_PRINTF(1);

/// A text that grows. It begins as `{0}`, and `chars` is NULL until something is appended.
typedef struct {
    char *chars;
    size_t size, capacity;
} kelson_text;

/// Appends to a text as printf does.
void kelson_append(kelson_text *text, const char *format, ...) KELSON_PRINTF(2);

/// How much a line of the log matters.
typedef enum { KELSON_DEBUG, KELSON_INFO, KELSON_WARN, KELSON_ERROR } kelson_level;

/// Writes a line for the author of the framework: 100 a turn, 1,000 bytes each.
void kelson_log(kelson_level level, const char *format, ...) KELSON_PRINTF(2);

/// Voids the turn with a message as of printf, and tells file and line. It is for bugs.
#define kelson_panic(...) kelson_panic_at(__FILE__, __LINE__, __VA_ARGS__)
_Noreturn void kelson_panic_at(const char *file, int line, const char *format, ...)
    KELSON_PRINTF(3);

// ---- JSON ---------------------------------------------------------------------------------------

/// One value within a JSON text. `text` does not end with NUL, and is NULL where there is no value.
typedef struct {
    const char *text;
    size_t size;
} kelson_json;

/// A member of an object, or an element of an array, which has no key.
typedef struct {
    kelson_json key, value;
} kelson_item;

/// A place within a value, by names: `KELSON_PATH("ports", kelson_index(0), "name")`.
#define KELSON_PATH(...) kelson_path((const char *const[]){__VA_ARGS__, NULL})
const char *kelson_path(const char *const *steps);
/// The step to an element of an array, from 0.
const char *kelson_index(size_t place);

/// The value that a text begins with. Of a text that is no JSON, parts read as absent.
kelson_json kelson_json_of(const char *text);
/// The value at a `KELSON_PATH`.
kelson_json kelson_json_at(kelson_json json, const char *path);
/// Steps through an array or object: `for (kelson_item it = {0}; kelson_json_next(json, &it);)`.
bool kelson_json_next(kelson_json json, kelson_item *item);
/// The content of a string; NULL of anything else.
const char *kelson_json_string(kelson_json json);
/// Reads a number. Returns whether it is one.
bool kelson_json_number(kelson_json json, double *number);
/// Reads true or false. Returns whether it is one of them.
bool kelson_json_bool(kelson_json json, bool *truth);
/// Makes a JSON string of a text, with its quotes; `null` of NULL.
const char *kelson_quote(const char *text);

// ---- Fields -------------------------------------------------------------------------------------

/// A length of time; manifests write `90s` or `1m30s`.
typedef struct {
    uint64_t ms;
} kelson_duration;

/// A number of tasks, or a percentage of them; manifests write `2` or `"25%"`.
typedef struct {
    uint32_t number;
    bool is_percent;
} kelson_amount;

/// The pauses before a slot is tried again after failures in a row: 1s, by 1.15, up to 5m.
typedef struct {
    kelson_duration initial;
    double factor;
    kelson_duration max;
} kelson_backoff;

/// How a new version is rolled out: one task at a time, which must be healthy for 5s.
typedef struct {
    kelson_amount max_unavailable; ///< How many may be away; 1 at least where there is no surge.
    kelson_amount max_surge;       ///< How many new tasks may run beside those they replace.
    kelson_duration min_healthy_time;
} kelson_rolling;

/// The type of a field. `KELSON_FIELD` finds it out.
typedef enum {
    KELSON_TYPE_OBJECT, KELSON_TYPE_BOOL, KELSON_TYPE_I32, KELSON_TYPE_U32, KELSON_TYPE_I64,
    KELSON_TYPE_U64, KELSON_TYPE_DOUBLE, KELSON_TYPE_STRING, KELSON_TYPE_DURATION,
    KELSON_TYPE_AMOUNT, KELSON_TYPE_BACKOFF, KELSON_TYPE_ROLLING, KELSON_TYPE_JSON,
} kelson_type;

/// Ties a member of a struct to a field of JSON. Schemas are made from tables of these:
///
///     {KELSON_FIELD("count", lamp, count), .by_default = "1", .max = 1000},
typedef struct kelson_field {
    const char *name;
    kelson_type type;
    size_t offset, size_of_struct;
    const char *description;           ///< A sentence that editors show.
    const char *by_default;            ///< As a manifest says it: "1", "true", "30s", "red".
    bool is_optional;                  ///< Without a default it may be left out, and is 0 then.
    bool is_count;                     ///< It says how many tasks are to run, for `kelson status`.
    double min, max;                   ///< Of a number. Both 0: any. `max` below `min`: no most.
    const char *const *choices;        ///< Up to a NULL. A text is one of them, an enum its place.
    const char *format;                ///< Of a text: one of wit/schemas/formats.json.
    const struct kelson_field *fields; ///< Of a member that is a struct of your own.
    const char *schema;                ///< Of a `kelson_json`, such as a list: its JSON Schema.
} kelson_field;

/// Begins a field. Its type is that of the member, so the two cannot differ.
#define KELSON_FIELD(json_name, struct_type, member)                                               \
    .name = (json_name), .offset = offsetof(struct_type, member),                                  \
    .size_of_struct = sizeof(struct_type),                                                         \
    .type = _Generic(((struct_type *)0)->member,                                                   \
        bool: KELSON_TYPE_BOOL, int32_t: KELSON_TYPE_I32, uint32_t: KELSON_TYPE_U32,               \
        int64_t: KELSON_TYPE_I64, uint64_t: KELSON_TYPE_U64, double: KELSON_TYPE_DOUBLE,           \
        const char *: KELSON_TYPE_STRING, kelson_duration: KELSON_TYPE_DURATION,                   \
        kelson_amount: KELSON_TYPE_AMOUNT, kelson_backoff: KELSON_TYPE_BACKOFF,                    \
        kelson_rolling: KELSON_TYPE_ROLLING, kelson_json: KELSON_TYPE_JSON,                        \
        default: KELSON_TYPE_OBJECT)

/// Reads an object into a struct, with defaults; no value, or null, is as `{}`. Returns whether it
/// fits the fields. Where not, `why` says why, unless it is NULL.
bool kelson_read(kelson_json json, const kelson_field *fields, void *into, const char **why);
/// Writes a struct as JSON; a double with 15 digits.
const char *kelson_write(const kelson_field *fields, const void *from);

// ---- Rows ---------------------------------------------------------------------------------------

/// Where a task stands. From `FINISHED` to `LOST` it has ended.
typedef enum {
    KELSON_TASK_STAGING, KELSON_TASK_STARTING, KELSON_TASK_RUNNING, KELSON_TASK_STOPPING,
    KELSON_TASK_FINISHED, KELSON_TASK_FAILED, KELSON_TASK_KILLED, KELSON_TASK_LOST,
} kelson_task_state;

/// What a task's health check says.
typedef enum { KELSON_CHECK_UNKNOWN, KELSON_CHECK_HEALTHY, KELSON_CHECK_UNHEALTHY } kelson_check;

/// One running or ended unit of a workload; wit/tables.wit says more of each member.
typedef struct {
    uint64_t id, workload, generation;
    uint64_t template_id;   ///< Equal to the workload's where it runs what is wanted now.
    uint64_t state_since;   ///< Cluster time.
    uint64_t healthy_since; ///< Cluster time since which it is healthy without a break.
    uint64_t deadline;      ///< Cluster time until which it is to go elsewhere.
    uint32_t slot, agent;
    uint32_t attempts; ///< How often its slot was tried in a row, this task included.
    int32_t exit_code; ///< -1 where there is none.
    kelson_task_state state;
    kelson_check health;
    bool is_ready, is_stop_asked, is_ended_by_hand, is_out_of_memory;
    bool is_agent_lost, is_port_taken, is_machine_unfit; ///< It ended for no fault of its own.
} kelson_task;

/// Whether it has ended for good.
bool kelson_has_ended(const kelson_task *task);
/// Whether it is there and was not asked to end.
bool kelson_is_live(const kelson_task *task);
/// Whether it runs, is healthy and may take traffic, as far as its agent has said.
bool kelson_is_working(const kelson_task *task);
/// How it ended, for messages: `exited with status 1`.
const char *kelson_end_of(const kelson_task *task);

/// One workload, with all that there is of it.
typedef struct {
    uint64_t id;
    const char *name;
    const struct kelson_kind *kind;
    const void *spec; ///< The struct that the fields of its kind describe.
    uint64_t generation, generation_since, good_generation, quarantined_generation;
    uint64_t template_id, good_template_id; ///< Equal content of a template, equal id.
    const kelson_task *tasks;               ///< Ended ones included, by slot and then by age.
    size_t task_count;
    const char *shape; ///< What one task asks for, for messages: `0.5 cpus and 256Mi`.
    bool is_packed, has_volumes, has_fixed_port; ///< What its template says.
} kelson_work;

/// The ids of the seat's workloads, in order.
const uint64_t *kelson_workloads(size_t *count);
/// Any workload of the seat, to be read; NULL where it is removed or cannot be read.
const kelson_work *kelson_view(uint64_t workload);
/// The whole specification of one of the last ten generations.
kelson_json kelson_spec_of(const kelson_work *work, uint64_t generation);

/// Where a task can be reached. One without ports has one of these, with an empty name and port 0.
typedef struct {
    uint64_t task;
    const char *address, *name;
    uint32_t port;
} kelson_endpoint;

/// Where the tasks of a workload that have not ended can be reached, in their order.
const kelson_endpoint *kelson_endpoints(const kelson_work *work, size_t *count);

/// A slot, and the only agent that will do for it.
typedef struct {
    uint32_t slot, agent;
} kelson_slot;

/// The slots that have volumes, in order, each with their agent; 0: none will do for now.
const kelson_slot *kelson_volumes(const kelson_work *work, uint64_t generation, size_t *count);

/// An agent that meets a workload's constraints.
typedef struct {
    uint32_t agent;
    bool is_open; ///< It takes tasks now: it is neither unreachable nor draining.
} kelson_suitable;

/// The agents on which a task belongs where each is to have one, in order.
const kelson_suitable *kelson_suitable_agents(const kelson_work *work, size_t *count);

/// Whether an agent can be counted on.
typedef enum {
    KELSON_AGENT_READY, KELSON_AGENT_DRAINING, KELSON_AGENT_UNREACHABLE, KELSON_AGENT_GONE,
} kelson_agent_state;

/// How much an agent has of a resource such as `gpus`, in thousandths.
typedef struct {
    const char *name;
    uint64_t total, free;
} kelson_supply;

/// A machine that runs tasks.
typedef struct {
    uint32_t id;
    kelson_agent_state state;
    uint64_t since, deadline;                   ///< Of its state; of a drain.
    uint64_t free_cpus, free_memory, free_disk; ///< Thousandths; bytes; bytes.
    const kelson_supply *supplies;              ///< What else it has.
    size_t supply_count;
} kelson_agent;

/// One attribute of an agent.
typedef struct {
    const char *name, *value;
} kelson_attribute;

/// The agents that were offered to the seat or run its tasks, in order.
const kelson_agent *kelson_agents(size_t *count);
/// One of them; NULL where it was never seen, or is gone.
const kelson_agent *kelson_agent_of(uint32_t agent);
/// Whether what is said of an agent's tasks is how they are now.
bool kelson_is_reachable(uint32_t agent);
/// Whether an agent's tasks are to move off.
bool kelson_is_draining(uint32_t agent);
/// The attributes of an agent that is ready or runs tasks of the seat.
const kelson_attribute *kelson_attributes(uint32_t agent, size_t *count);
/// The value of one of them.
const char *kelson_attribute_of(uint32_t agent, const char *name);
/// What is free of each device of a resource such as `gpus`, in thousandths.
const uint64_t *kelson_devices(uint32_t agent, const char *resource, size_t *count);
/// The ids of the same devices, in the same order: what tasks are told of those they get.
const char *const *kelson_device_ids(uint32_t agent, const char *resource, size_t *count);

/// An operation that was not carried out.
typedef struct {
    enum {
        KELSON_OP_OTHER, KELSON_OP_LAUNCH, KELSON_OP_KILL, KELSON_OP_FORGET, KELSON_OP_STATUS,
        KELSON_OP_GOOD_GENERATION, KELSON_OP_QUARANTINE, KELSON_OP_NOTE, KELSON_OP_DEMAND,
        KELSON_OP_WRITE, KELSON_OP_REPLY, KELSON_OP_SEND,
    } operation;
    enum {
        KELSON_CODE_OTHER, KELSON_CODE_NOT_OFFERED, KELSON_CODE_UNKNOWN, KELSON_CODE_OVER,
        KELSON_CODE_QUARANTINED, KELSON_CODE_NO_PLACE, KELSON_CODE_NAMESPACE_LIMIT,
        KELSON_CODE_BEYOND,
    } code;
    uint64_t subject;   ///< The task, workload or call that it named.
    uint32_t slot;      ///< Of a launch.
    const char *reason; ///< For people.
} kelson_refusal;

/// What was refused of the seat's last turn. Workloads that had asked for something are tended
/// again by themselves.
const kelson_refusal *kelson_refusals(size_t *count);

// ---- Time, chance, settings ---------------------------------------------------------------------

/// Cluster time. It only goes forward: durations count by it.
uint64_t kelson_now(void);
/// Wall time since 1970 (UTC), for calendars. It may go back.
uint64_t kelson_wall(void);
/// The number of this turn.
uint64_t kelson_turn_number(void);
/// The next number of a row that follows from the turn's seed and the workload.
uint64_t kelson_random(void);
/// One of the kernel's limits by its name in wit/limits.wit; 0 where there is no such one.
uint64_t kelson_limit(const char *name);
/// The struct that the framework's `config` describes, with defaults. All workloads are tended
/// when it changes.
const void *kelson_config(void);

// ---- What `tend` alone says ---------------------------------------------------------------------

/// How a workload does.
typedef enum {
    KELSON_HEALTHY, KELSON_PROGRESSING, KELSON_DEGRADED, KELSON_SUSPENDED,
} kelson_health;

/// Where a rollout stands.
typedef enum {
    KELSON_ROLLOUT_PROGRESSING, KELSON_ROLLOUT_COMPLETE, KELSON_ROLLOUT_ROLLED_BACK,
    KELSON_ROLLOUT_PAUSED,
} kelson_rollout;

/// What people are told of a workload's newest generation.
typedef struct {
    kelson_health health;
    kelson_rollout rollout;
    const char *reason, *message; ///< One word; one sentence.
} kelson_status;

/// Says how it does. What is said last counts, and what was said before is not said again.
void kelson_say(const kelson_work *work, kelson_status status);

/// Slots that are to have one task each.
typedef struct {
    uint32_t count;    ///< The slots 0 to `count` - 1, on whichever agents.
    bool is_per_agent; ///< Instead: one on each agent that suits. The kind must say so too.
    const kelson_backoff *backoff;
    const kelson_rolling *rolling;
} kelson_slots;

/// Keeps a task running in each slot: restarts with pauses, rolls new versions out, moves tasks
/// off agents that are drained, and ends those of other slots. Says the status, and returns it.
/// A working task is kept while its successor cannot be placed. Each of its operations stands
/// alone: one that is refused holds up no other.
kelson_status kelson_keep_slots(const kelson_work *work, kelson_slots slots);
/// Another name for kelson_keep_slots.
kelson_status kelson_keep_slots_guarded(const kelson_work *work, kelson_slots slots);

/// From which cluster time on the slot of an ended task may be tried again. `backoff` may be
/// NULL, for the defaults. There is no pause after a first try that was healthy for so long.
uint64_t kelson_retry_at(const kelson_backoff *backoff, const kelson_task *ended,
                         uint64_t min_healthy_ms);

/// How tasks are started. `together` holds among the slots that may go anywhere, and among those of
/// one agent: not across agents that slots name or that have their volumes.
typedef struct {
    uint64_t generation; ///< 0: the newest.
    /// Called for each task that may be launched, with its agent. It may call
    /// `kelson_set_variable` and `kelson_take_less`, and changes nothing else.
    void (*prepare)(const kelson_work *work, kelson_slot slot, void *context);
    uint32_t choices; ///< Among how many agents `score` is to choose; 64 at the most.
    /// Says how good an agent is; the highest goes first.
    double (*score)(const kelson_work *work, uint32_t agent, void *context);
    void *context;       ///< Handed to these two.
    uint32_t together;   ///< So many start together or none does; where fewer wait, all.
    uint64_t hold_until; ///< Cluster time until which room may be held back for those.
    bool is_sparing;     ///< Nobody is to give way to them, whatever their priority.
    int32_t priority;    ///< Higher first within the seat.
} kelson_start_options;

/// What was not started.
typedef struct {
    const uint32_t *slots;
    size_t count;
    bool had_offers;
} kelson_unmet;

/// Has these slots get a task, the most urgent first: now where there is room, else when there is.
/// Each `tend` names anew all slots that still want one. `options` may be NULL.
kelson_unmet kelson_start(const kelson_work *work, const kelson_slot *slots, size_t count,
                          const kelson_start_options *options);
/// In `prepare`: gives the task a variable; 32 of them, of 4,096 bytes together.
void kelson_set_variable(const char *name, const char *format, ...) KELSON_PRINTF(2);
/// In `prepare`: has it take less than its template says; bytes of memory and disk, else
/// thousandths.
void kelson_take_less(const char *resource, uint64_t amount);

/// Asks to be tended again at a cluster time; the earliest wins. Each `tend` says it anew.
void kelson_wake_at(const kelson_work *work, uint64_t at);
/// The same by wall time.
void kelson_wake_at_wall(const kelson_work *work, uint64_t at);
/// Whether so long has gone by since a cluster time. Where not, it is tended again when it has.
bool kelson_has_passed(const kelson_work *work, uint64_t ms, uint64_t since);
/// Says that this takes as much fuel again as so many tasks do, some 6,000 units each. A turn
/// tends no more workloads than its fuel is enough for.
void kelson_spend(size_t rows);

// ---- What `tend`, `hear` and calls ask for ------------------------------------------------------
//
// All that one of them asks for becomes true together or not at all. Each function here returns
// whether the turn had room. Where not, it has done nothing, and the workload is tended again at
// once. There is always room for six writes, of 2,048 bytes and the kind's `kept_bytes` together.

/// Why a task is ended. `UNHEALTHY` alone counts as a failure.
typedef enum {
    KELSON_KILL_REPLACED, KELSON_KILL_SCALED_DOWN, KELSON_KILL_REMOVED, KELSON_KILL_UNHEALTHY,
} kelson_kill_reason;

/// Ends a task.
bool kelson_kill(const kelson_task *task, kelson_kill_reason reason);
/// Drops an ended task from the rows.
bool kelson_forget(const kelson_task *task);
/// Says JSON of 4,096 bytes at the most to a task, which reads it from its socket.
bool kelson_send(const kelson_task *task, const char *json);
/// Tells people of an event. It is told each time, also where the rest is refused.
bool kelson_note(const kelson_work *work, const char *format, ...) KELSON_PRINTF(2);
/// Declares a generation good: what a rollback goes back to.
bool kelson_set_good(const kelson_work *work, uint64_t generation);
/// Gives a generation up until git changes it. `reason` is one word.
bool kelson_quarantine(const kelson_work *work, uint64_t generation, const char *reason);
/// Keeps JSON under a name of 200 bytes at the most, until the workload is removed; NULL deletes
/// it. What is there already is not written again.
bool kelson_keep(const kelson_work *work, const char *name, const char *json);
/// The same for the whole seat, until it is deleted.
bool kelson_state_set(const char *key, const char *json);

// ---- What was kept ------------------------------------------------------------------------------

/// What is kept of a workload under a name; writes of the same turn are seen.
kelson_json kelson_kept(const kelson_work *work, const char *name);
/// The names that begin with `prefix`, in order.
const char *const *kelson_kept_names(const kelson_work *work, const char *prefix, size_t *count);
/// What is kept for the whole seat under a key.
kelson_json kelson_state_get(const char *key);
/// The keys that begin with `prefix`, in order.
const char *const *kelson_state_keys(const char *prefix, size_t *count);
/// How many bytes all that the seat keeps may still grow by.
uint64_t kelson_state_left(void);

/// Structs of one type by key. They are kept of a workload or, where `work` is NULL, for the seat.
typedef struct {
    const char *name; ///< Without a slash; with a key 200 bytes at the most.
    const kelson_field *fields;
} kelson_map;

/// Reads a value, and returns whether there is one. One that does not fit is a `kelson_fail`.
bool kelson_map_get(const kelson_map *map, const kelson_work *work, const char *key, void *into);
/// Keeps a value as `kelson_keep` does; NULL deletes it.
bool kelson_map_set(const kelson_map *map, const kelson_work *work, const char *key,
                    const void *from);
/// The keys, in order.
const char *const *kelson_map_keys(const kelson_map *map, const kelson_work *work, size_t *count);

// ---- Kinds and the framework --------------------------------------------------------------------

/// Says why it does not go on; what was asked for until then holds. In `tend` the workload is
/// Degraded with this message, and a verb is refused with it. Returns NULL, for a verb to return.
const char *kelson_fail(const char *format, ...) KELSON_PRINTF(1);

/// In `validate` and `validate_change`: says what is wrong at a `KELSON_PATH`, and what to do.
void kelson_problem(const char *path, const char *format, ...) KELSON_PRINTF(2);

/// Something that a task has said over its socket.
typedef struct {
    uint64_t number; ///< Among those of its task, from 1.
    kelson_json body;
} kelson_message;

/// What somebody asks by a verb.
typedef struct {
    const char *verb;
    kelson_json arguments;
    const char *caller; ///< Who; NULL in a query.
    uint64_t since;     ///< Cluster time at which it came; 0 in a query.
} kelson_request;

/// A verb, and what answers it: with JSON, with NULL for `null`, or with `kelson_fail`.
typedef struct {
    const char *name;
    const char *(*answer)(const kelson_work *work, const kelson_request *request);
} kelson_verb;

/// One thing that must hold of an attribute of agents where a task goes; the macros below make it.
/// Every agent has "machine".
typedef struct {
    const char *attribute, *rule, *text;
    int tasks;
    bool is_flag;
} kelson_constraint;

/// It has this value.
#define KELSON_IS(attribute, value) {(attribute), "is", (value), 0, false}
/// Its value is like this: `*` stands for any characters, `|` between alternatives.
#define KELSON_LIKE(attribute, pattern) {(attribute), "like", (pattern), 0, false}
/// Its value is not like this, or the agent does not have it.
#define KELSON_UNLIKE(attribute, pattern) {(attribute), "unlike", (pattern), 0, false}
/// Each value has one task at the most.
#define KELSON_UNIQUE(attribute) {(attribute), "unique", NULL, 0, true}
/// Each value has so many tasks at the most.
#define KELSON_MAX_PER(attribute, tasks) {(attribute), "maxPer", NULL, (tasks), false}
/// All tasks have the same value.
#define KELSON_CLUSTER(attribute) {(attribute), "cluster", NULL, 0, true}
/// Values differ by so many tasks at the most.
#define KELSON_GROUP_BY(attribute, tasks) {(attribute), "groupBy", NULL, (tasks), false}

/// A kind of manifests. Its fields stand beside those of any task: `run`, `resources`, `ports`.
typedef struct kelson_kind {
    const char *name, *description;
    const kelson_field *fields;
    bool is_per_agent; ///< It wants a task on each agent, and is tended whenever agents change.
    size_t kept_bytes; ///< How much one `tend` may keep beyond 2,048 bytes; 100 KiB at the most.
    /// Says all that is wanted for one workload, whenever something about it has changed. What is
    /// left of a workload that was removed is cleared away without it.
    void (*tend)(const kelson_work *work);
    /// Tells with `kelson_problem` what is wrong beyond the fields' types and ranges.
    void (*validate)(const void *spec, kelson_json whole);
    /// Tells in the same way what cannot change, so that `kelson plan` tells and the commit is not
    /// accepted. It is not asked of every change: `tend` has the last word.
    void (*validate_change)(const void *spec, const void *before);
    /// The names that `prepare` gives to tasks, up to a NULL, so that manifests may write
    /// `${NAME}`. The list is static, or from `kelson_alloc`.
    const char *const *(*variables)(const void *spec);
    uint32_t kept_form; ///< Counts the forms that its kept values have had.
    /// Brings what is kept of a workload from an earlier form to `kept_form`: once, before another
    /// function is called for it, but not for `kelson_view`. Its writes always have room and become
    /// true together, so they must be no more than one turn holds. After `kelson_fail` the workload
    /// is Degraded and it is asked again; nothing holds of what it has written or asked for.
    void (*migrate)(const kelson_work *work, uint32_t from);
    /// Takes what one task has said, in its order; `tend` follows. Keep what matters: it is gone
    /// afterwards. Where very many tasks speak at once, the same may come again.
    void (*hear)(const kelson_work *work, const kelson_task *task, const kelson_message *said,
                 size_t count);
    /// Verbs about the workload that their argument `name` names: those that change something,
    /// after which it is tended, and those that only read.
    const kelson_verb *calls, *queries;
    /// What holds for the tasks of each of its workloads, beside the constraints of the manifest.
    const kelson_constraint *constraints;
    /// Whether agents restart its failed tasks in place, even without a control plane.
    bool restarts_in_place;
    /// Whether manifests may have `autoscale`, which then sets the field with `is_count`.
    bool autoscales;
} kelson_kind;

/// A name, kinds, and what else a framework has.
typedef struct {
    const char *name, *version; ///< `name`: 1 to 63 of a-z, 0-9 and -.
    const kelson_kind *kinds;
    const kelson_field *config;         ///< What `spec.config` of the Framework may say.
    const kelson_verb *calls, *queries; ///< Verbs about no single workload: their `work` is NULL.
} kelson_framework;

/// The framework that this component is. Define it once.
extern const kelson_framework kelson_this_framework;

#endif
