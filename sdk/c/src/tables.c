// From columns to rows: the cache of what the seat may see, and all that is read by call.
#include "internal.h"

enum { PAGE_ROWS = 4096, ROWS_OF_A_SPEC = 100, BYTES_OF_A_SPEC_ROW = 30 };

typedef struct {
    kelson_agent row;
    kl_arena of_supplies;
} cached_agent;

kl_tree kl_workloads, kl_pending;
static kl_tree agents;
// The few agents that are not ready, which are asked for at each task.
static kl_tree unready;

// ---- Agents -------------------------------------------------------------------------------------

// Takes in one page. `moved` gets the agents that are in another state than before.
static void read_agents(uint32_t page, kl_tree *moved) {
    kelson_scheduler_tables_agent_columns_t rows;
    kelson_scheduler_tables_agents(page, &rows);
    framework_list_string_t names;
    kelson_scheduler_tables_resource_names(&names);
    kelson_scheduler_tables_resource_columns_t *others = kelson_alloc(names.len, sizeof *others);
    for (size_t place = 0; place < names.len; place++)
        kelson_scheduler_tables_agent_resource(page, place, &others[place]);
    kelson_supply *supplies = kelson_alloc(names.len, sizeof *supplies);

    for (size_t row = 0; row < rows.agent.len; row++) {
        uint32_t id = rows.agent.ptr[row];
        kl_node *node = kl_put(&agents, id, 0);
        cached_agent *agent = node->value ? node->value : (node->value = kl_new(sizeof *agent));
        kelson_agent_state state = rows.agent_state.ptr[row];
        if (agent->row.state != state) kl_put(moved, id, 0);
        if (state == KELSON_AGENT_READY) kl_remove(&unready, id, 0);
        else kl_put(&unready, id, 0)->value = &agent->row;

        kl_arena *arena = &agent->of_supplies;
        kl_empty(arena);
        size_t count = 0;
        for (size_t place = 0; place < names.len; place++) {
            if (row >= others[place].total.len) continue;
            kelson_supply it = {NULL, others[place].total.ptr[row], others[place].free.ptr[row]};
            if (!it.total && !it.free) continue;
            it.name = kl_copy(arena, KL_TEXT(names.ptr[place]), names.ptr[place].len);
            supplies[count++] = it;
        }
        size_t bytes = count * sizeof *supplies;
        agent->row = (kelson_agent){
            .id = id,
            .state = state,
            .since = rows.agent_since.ptr[row],
            .deadline = rows.agent_deadline.ptr[row],
            .free_cpus = rows.free_cpus.ptr[row],
            .free_memory = rows.free_memory.ptr[row],
            .free_disk = rows.free_disk.ptr[row],
            .supplies = count ? memcpy(kl_take(arena, bytes), supplies, bytes) : NULL,
            .supply_count = count,
        };
    }
}

// Has the workloads tended that have tasks on these agents, and drops those that are gone.
static void follow_agents(kl_tree *moved) {
    if (!moved->count) return;
    for (kl_node **node = kl_nodes(&kl_workloads); *node; node++) {
        const kl_rows *tasks = &((kl_workload *)(*node)->value)->tasks;
        for (size_t row = 0; row < tasks->used; row++) {
            kelson_task *task = &tasks->rows[row];
            kl_node *agent = task->workload ? kl_find(moved, task->agent, 0) : NULL;
            if (agent) kl_put(&kl_pending, task->workload, 0);
            if (agent && !kelson_has_ended(task)) agent->value = task;
        }
    }
    for (kl_node **node = kl_nodes(moved); *node; node++) {
        cached_agent *agent = kl_get(&agents, (*node)->key, 0);
        if (agent->row.state != KELSON_AGENT_GONE || (*node)->value) continue;
        kl_remove(&agents, agent->row.id, 0);
        kl_remove(&unready, agent->row.id, 0);
        kl_empty(&agent->of_supplies);
        free(agent);
    }
    kl_clear(moved);
}

const kelson_agent *kelson_agent_of(uint32_t id) {
    cached_agent *agent = kl_get(&agents, id, 0);
    return agent && agent->row.state != KELSON_AGENT_GONE ? &agent->row : NULL;
}

const kelson_agent *kelson_agents(size_t *count) {
    kelson_agent *rows = kelson_alloc(agents.count, sizeof *rows);
    *count = 0;
    for (kl_node **node = kl_nodes(&agents); *node; node++) {
        cached_agent *agent = (*node)->value;
        if (agent->row.state != KELSON_AGENT_GONE) rows[(*count)++] = agent->row;
    }
    kelson_spend(*count / 20);
    return rows;
}

bool kelson_is_reachable(uint32_t id) {
    const kelson_agent *it = kl_get(&unready, id, 0);
    return !it || (it->state != KELSON_AGENT_UNREACHABLE && it->state != KELSON_AGENT_GONE);
}

bool kelson_is_draining(uint32_t id) {
    const kelson_agent *it = kl_get(&unready, id, 0);
    return it && it->state == KELSON_AGENT_DRAINING;
}

const kelson_attribute *kelson_attributes(uint32_t agent, size_t *count) {
    framework_list_tuple2_string_string_t pairs;
    *count = kelson_scheduler_tables_agent_attributes(agent, &pairs) ? pairs.len : 0;
    kelson_attribute *rows = kelson_alloc(*count, sizeof *rows);
    for (size_t row = 0; row < *count; row++)
        rows[row] = (kelson_attribute){KL_TEXT(pairs.ptr[row].f0), KL_TEXT(pairs.ptr[row].f1)};
    kelson_spend(1);
    return rows;
}

const char *kelson_attribute_of(uint32_t agent, const char *name) {
    size_t count;
    const kelson_attribute *rows = kelson_attributes(agent, &count);
    for (size_t row = 0; row < count; row++)
        if (strcmp(rows[row].name, name) == 0) return rows[row].value;
    return NULL;
}

const uint64_t *kelson_devices(uint32_t agent, const char *resource, size_t *count) {
    kelson_scheduler_tables_device_columns_t rows;
    framework_list_u32_t asked = {&agent, 1};
    kelson_scheduler_tables_agent_devices(&asked, KL_STRING(resource), &rows);
    *count = rows.free.len;
    return rows.free.ptr;
}

const char *const *kelson_device_ids(uint32_t agent, const char *resource, size_t *count) {
    framework_list_string_t told;
    framework_list_u32_t asked = {&agent, 1};
    kelson_scheduler_tables_agent_device_ids(&asked, KL_STRING(resource), &told);
    *count = told.len;
    const char **ids = kelson_alloc(*count, sizeof *ids);
    for (size_t row = 0; row < *count; row++) ids[row] = KL_TEXT(told.ptr[row]);
    return ids;
}

// ---- Workloads ----------------------------------------------------------------------------------

kl_workload *kl_workload_of(uint64_t id) {
    kl_node *node = kl_put(&kl_workloads, id, 0);
    kl_workload *workload = node->value ? node->value : (node->value = kl_new(sizeof *workload));
    workload->row.id = id;
    return workload;
}

void kl_drop_if_over(kl_workload *workload) {
    if (workload->is_there || workload->tasks.count) return;
    kl_remove(&kl_workloads, workload->row.id, 0);
    kl_empty(&workload->of_spec);
    kl_empty(&workload->of_status);
    free((char *)workload->row.name);
    free(workload->tasks.rows);
    free(workload);
}

static const kelson_kind *kind_at(uint32_t place) {
    for (const kelson_kind *kind = kelson_this_framework.kinds; kind && kind->name; kind++)
        if (place-- == 0) return kind;
    return NULL;
}

static void read_workloads(uint32_t page) {
    kelson_scheduler_tables_workload_columns_t rows;
    kelson_scheduler_tables_workloads(page, &rows);
    for (size_t row = 0; row < rows.id.len; row++) {
        kl_workload *workload = kl_workload_of(rows.id.ptr[row]);
        kelson_work *it = &workload->row;
        framework_string_t name;
        if (!it->name && kelson_scheduler_tables_workload_name(it->id, &name))
            it->name = memcpy(kl_new(name.len + 1), name.ptr, name.len);
        workload->is_there = it->name && !(rows.workload_flags.ptr[row] & 1);
        it->kind = kind_at(rows.kind.ptr[row]);
        // An autoscaled count changes within a generation.
        if (it->kind && it->kind->autoscales) workload->read_generation = 0;
        it->generation = rows.generation.ptr[row];
        it->generation_since = rows.generation_since.ptr[row];
        it->good_generation = rows.good_generation.ptr[row];
        it->quarantined_generation = rows.quarantined_generation.ptr[row];
        it->template_id = rows.template_id.ptr[row];
        it->good_template_id = rows.good_template_id.ptr[row];
        kl_put(&kl_pending, it->id, 0);
    }
}

kelson_json kelson_spec_of(const kelson_work *work, uint64_t generation) {
    framework_string_t text;
    if (!kelson_scheduler_tables_workload_spec(work->id, generation, &text))
        return (kelson_json){0};
    kelson_spend(KL_MAX(ROWS_OF_A_SPEC, text.len / BYTES_OF_A_SPEC_ROW));
    return kelson_json_of(KL_TEXT(text));
}

static bool has_items(kelson_json json) {
    return kelson_json_next(json, &(kelson_item){0});
}

static const char *part_of(kelson_json resources, const char *name) {
    kelson_json part = kl_member(resources, name);
    const char *text = kelson_json_string(part);
    return text ? text : part.text ? kl_copy(&kl_scratch, part.text, part.size) : "?";
}

static int by_number(const void *one, const void *other) {
    return KL_ORDER(*(const double *)one, *(const double *)other);
}

// Reads what a scheduler needs to know of the template that a specification is.
static void read_template(kelson_json spec, kl_workload *workload) {
    kelson_work *row = &workload->row;
    kelson_json resources = kl_member(spec, "resources"), placement = kl_member(spec, "placement");
    kelson_json ports = kl_member(spec, "ports");
    const char *strategy = kelson_json_string(kl_member(placement, "strategy"));
    row->is_packed = strategy && strcmp(strategy, "pack") == 0;
    row->has_volumes = has_items(kl_member(spec, "volumes"));

    kelson_text shape = {0};
    kelson_append(&shape, "%s cpus and %s", part_of(resources, "cpus"),
                  part_of(resources, "memory"));
    for (kelson_item it = {0}; kelson_json_next(resources, &it);) {
        const char *name = kelson_json_string(it.key), *amount = kelson_json_string(it.value);
        if (amount && strcmp(name, "cpus") && strcmp(name, "memory") && strcmp(name, "disk"))
            kelson_append(&shape, ", %s %s", amount, name);
    }
    kl_list fixed = {0};
    double number;
    for (kelson_item it = {0}; kelson_json_next(ports, &it);)
        if (kelson_json_number(kl_member(it.value, "port"), &number))
            *KL_PUSH(&fixed, double) = number;
    qsort(fixed.items, fixed.count, sizeof number, by_number);
    for (size_t place = 0; place < fixed.count; place++) {
        const char *before = place ? "," : fixed.count > 1 ? " with ports" : " with port";
        kelson_append(&shape, "%s %.0f", before, ((double *)fixed.items)[place]);
    }
    row->has_fixed_port = fixed.count > 0;
    if (has_items(kl_member(placement, "constraints")))
        kelson_append(&shape, " where its constraints hold");
    if (row->has_volumes) kelson_append(&shape, " with its volumes");
    row->shape = kl_copy(&workload->of_spec, shape.chars, shape.size);
}

const char *kl_read_spec(kl_workload *workload) {
    kelson_work *row = &workload->row;
    if (row->spec && workload->read_generation == row->generation) return NULL;
    kl_empty(&workload->of_spec);
    row->spec = row->shape = NULL;
    kelson_json whole = kelson_spec_of(row, row->generation);
    if (!whole.text || !row->kind) return "its specification is missing";
    kl_problem problem;
    row->spec = kl_read(whole, row->kind->fields, &workload->of_spec, &problem);
    if (!row->spec)
        return kelson_format("its specification cannot be read at '%s': %s", problem.pointer,
                             problem.message);
    read_template(whole, workload);
    workload->read_generation = row->generation;
    return NULL;
}

kelson_work *kl_with_tasks(kl_workload *workload) {
    kelson_work *work = kl_take(&kl_scratch, sizeof *work);
    *work = workload->row;
    work->tasks = kl_in_order(&workload->tasks);
    work->task_count = workload->tasks.count;
    kelson_spend(work->task_count);
    return work;
}

const kelson_work *kelson_view(uint64_t id) {
    kl_workload *workload = kl_get(&kl_workloads, id, 0);
    if (!workload || !workload->is_there || kl_read_spec(workload)) return NULL;
    return kl_with_tasks(workload);
}

const uint64_t *kelson_workloads(size_t *count) {
    uint64_t *ids = kelson_alloc(kl_workloads.count, sizeof *ids);
    *count = 0;
    for (kl_node **node = kl_nodes(&kl_workloads); *node; node++)
        if (((kl_workload *)(*node)->value)->is_there) ids[(*count)++] = (*node)->key;
    kelson_spend(*count / 20);
    return ids;
}

const kelson_slot *kelson_volumes(const kelson_work *work, uint64_t generation, size_t *count) {
    kl_list slots = {0};
    for (uint32_t page = 0;; page++) {
        kelson_scheduler_tables_volume_columns_t rows;
        kelson_scheduler_tables_volumes(work->id, generation, 0, page, &rows);
        if (!rows.slot.len) break;
        for (size_t row = 0; row < rows.slot.len; row++)
            *KL_PUSH(&slots, kelson_slot) = (kelson_slot){rows.slot.ptr[row], rows.agent.ptr[row]};
    }
    qsort(slots.items, slots.count, sizeof(kelson_slot), kl_by_slot);
    *count = slots.count;
    return slots.items;
}

const kelson_suitable *kelson_suitable_agents(const kelson_work *work, size_t *count) {
    kl_list found = {0};
    for (uint32_t after = 0;;) {
        kelson_scheduler_tables_suitable_columns_t rows;
        kelson_scheduler_tables_suitable_agents(work->id, work->generation, 0, after, &rows);
        if (!rows.agent.len) break;
        for (size_t row = 0; row < rows.agent.len; row++) {
            after = rows.agent.ptr[row];
            bool is_open = rows.suitable_flags.ptr[row] & 1;
            *KL_PUSH(&found, kelson_suitable) = (kelson_suitable){after, is_open};
        }
    }
    *count = found.count;
    return found.items;
}

// ---- Tasks --------------------------------------------------------------------------------------

static void read_tasks(uint32_t page) {
    kelson_scheduler_tables_task_columns_t rows;
    kelson_scheduler_tables_tasks(page, &rows);
    framework_list_u64_t deadlines;
    kelson_scheduler_tables_task_deadlines(page, &deadlines);
    for (size_t row = 0; row < rows.id.len; row++) {
        uint32_t flags = rows.task_flags.ptr[row], health = rows.health.ptr[row];
        if (flags & 16) {
            kl_drop_task(rows.id.ptr[row]);
            continue;
        }
        kelson_task task = {
            .id = rows.id.ptr[row],
            .workload = rows.workload.ptr[row],
            .generation = rows.generation.ptr[row],
            .template_id = rows.template_id.ptr[row],
            .state_since = rows.state_since.ptr[row],
            .healthy_since = rows.healthy_since.ptr[row],
            .deadline = row < deadlines.len ? deadlines.ptr[row] : 0,
            .slot = rows.slot.ptr[row],
            .agent = rows.agent.ptr[row],
            .attempts = rows.attempts.ptr[row],
            .exit_code = rows.exit_code.ptr[row],
            .state = rows.task_state.ptr[row],
            .health = health <= KELSON_CHECK_UNHEALTHY ? health : KELSON_CHECK_UNKNOWN,
            .is_ready = flags & 1,
            .is_stop_asked = flags & 2,
            .is_ended_by_hand = flags & 4,
            .is_out_of_memory = flags & 8,
            .is_agent_lost = flags & 32,
            .is_port_taken = flags & 64,
            .is_machine_unfit = flags & 128,
        };
        *kl_task_row(task.id, task.workload, task.slot) = task;
        kl_put(&kl_pending, task.workload, 0);
    }
}

bool kelson_has_ended(const kelson_task *task) {
    return task->state >= KELSON_TASK_FINISHED && task->state <= KELSON_TASK_LOST;
}

bool kelson_is_live(const kelson_task *task) {
    return !kelson_has_ended(task) && task->state != KELSON_TASK_STOPPING && !task->is_stop_asked;
}

bool kelson_is_working(const kelson_task *task) {
    return task->state == KELSON_TASK_RUNNING && task->is_ready &&
           task->health == KELSON_CHECK_HEALTHY && task->healthy_since;
}

const char *kelson_end_of(const kelson_task *task) {
    framework_string_t end;
    return kelson_scheduler_tables_task_end(task->id, &end) ? KL_TEXT(end) : NULL;
}

const kelson_endpoint *kelson_endpoints(const kelson_work *work, size_t *count) {
    kl_list found = {0};
    KL_COLUMN(u64, asked, KL_MIN(work->task_count, PAGE_ROWS));
    for (size_t next = 0; next < work->task_count;) {
        for (asked.len = 0; asked.len < PAGE_ROWS && next < work->task_count; next++)
            KL_ADD(asked, work->tasks[next].id);
        kelson_scheduler_tables_endpoint_columns_t rows;
        kelson_scheduler_tables_task_endpoints(&asked, &rows);
        for (size_t row = 0; row < rows.task.len; row++)
            *KL_PUSH(&found, kelson_endpoint) = (kelson_endpoint){
                .task = rows.task.ptr[row],
                .address = KL_TEXT(rows.address.ptr[row]),
                .name = KL_TEXT(rows.port_name.ptr[row]),
                .port = rows.port.ptr[row],
            };
    }
    *count = found.count;
    return found.items;
}

// ---- What a turn begins with --------------------------------------------------------------------

void kl_read_rows(void) {
    kl_arena mark = kl_scratch;
    kl_tree moved = {0};
    KL_FOR_PAGES(page, KL_AGENTS) read_agents(page, &moved), kl_release(&kl_scratch, mark);
    KL_FOR_PAGES(page, KL_WORKLOADS) read_workloads(page), kl_release(&kl_scratch, mark);
    KL_FOR_PAGES(page, KL_TASKS) read_tasks(page), kl_release(&kl_scratch, mark);
    follow_agents(&moved);
    kl_release(&kl_scratch, mark);
}

static int by_purpose(const void *one, const void *other) {
    const kl_offer *a = one, *b = other;
    if (a->generation != b->generation) return KL_ORDER(a->generation, b->generation);
    return a->only != b->only ? KL_ORDER(a->only, b->only) : KL_ORDER(a->order, b->order);
}

static int by_workload(const void *one, const void *other) {
    const kl_run *a = one, *b = other;
    if (a->workload != b->workload) return KL_ORDER(a->workload, b->workload);
    return KL_ORDER(a->order, b->order);
}

struct kl_offer_page {
    kelson_scheduler_tables_offer_demand_columns_t demands;
    kelson_scheduler_tables_offer_columns_t rows; // Empty until one of them is needed.
    uint32_t number;
};

kl_run *kl_find_offers(size_t *count) {
    kl_list runs = {0};
    KL_FOR_PAGES(number, KL_OFFERS) {
        struct kl_offer_page *page = kelson_alloc(1, sizeof *page);
        page->number = number;
        kelson_scheduler_tables_offer_demands(number, &page->demands);
        framework_list_u64_t ids = page->demands.workload;
        for (size_t from = 0, to = 0; from < ids.len; from = to) {
            while (to < ids.len && ids.ptr[to] == ids.ptr[from]) to++;
            kl_run run = {ids.ptr[from], page, from, to, runs.count};
            *KL_PUSH(&runs, kl_run) = run;
        }
    }
    qsort(runs.items, runs.count, sizeof(kl_run), by_workload);
    *count = runs.count;
    return runs.items;
}

// The host writes to scratch memory, which ends with a look. Between two calls of this, what it
// hands in lasts for the turn instead.
static void swap_arenas(void) {
    kl_arena scratch = kl_scratch;
    kl_scratch = kl_lasting;
    kl_lasting = scratch;
}

kl_offer *kl_offers_of(const kl_run *runs, size_t run_count, size_t *count) {
    *count = 0;
    for (size_t at = 0; at < run_count; at++) *count += runs[at].to - runs[at].from;
    kl_offer *offers = kelson_alloc(*count, sizeof *offers);
    for (size_t at = 0, order = 0; at < run_count; at++) {
        struct kl_offer_page *page = runs[at].page;
        if (!page->rows.offer.len) {
            swap_arenas();
            kelson_scheduler_tables_offers(page->number, &page->rows);
            swap_arenas();
        }
        for (size_t row = runs[at].from; row < runs[at].to; row++, order++)
            offers[order] = (kl_offer){
                .generation = page->demands.generation.ptr[row],
                // An offer is taken for what it is, whichever instance has asked for it.
                .only = page->rows.key.ptr[row] & KL_PINNED ? page->rows.agent.ptr[row] : 0,
                .id = page->rows.offer.ptr[row],
                .agent = page->rows.agent.ptr[row],
                .count = page->rows.count.ptr[row],
                .order = order,
            };
    }
    qsort(offers, *count, sizeof *offers, by_purpose);
    return offers;
}

bool kl_has_refusals(void) {
    return kelson_scheduler_tables_pages(KL_REFUSALS) > 0;
}

static void read_refusals(void) {
    KL_FOR_PAGES(page, KL_REFUSALS) {
        kelson_scheduler_tables_refusal_columns_t rows;
        kelson_scheduler_tables_refusals(page, &rows);
        kelson_scheduler_tables_refusal_detail_columns_t details;
        kelson_scheduler_tables_refusal_details(page, &details);
        for (size_t row = 0; row < rows.subject.len; row++) {
            uint32_t operation = details.operation.ptr[row], code = details.code.ptr[row];
            *KL_PUSH(&kl_call.refusals, kelson_refusal) = (kelson_refusal){
                .operation = operation <= KELSON_OP_SEND ? operation : KELSON_OP_OTHER,
                .code = code <= KELSON_CODE_BEYOND ? code : KELSON_CODE_OTHER,
                .subject = rows.subject.ptr[row],
                .slot = details.slot.ptr[row],
                .reason = KL_TEXT(rows.reason.ptr[row]),
            };
        }
    }
}

const kelson_refusal *kelson_refusals(size_t *count) {
    if (!kl_call.has_read_refusals) {
        kl_call.has_read_refusals = true;
        swap_arenas();
        read_refusals();
        swap_arenas();
    }
    *count = kl_call.refusals.count;
    return kl_call.refusals.items;
}

int kl_by_slot(const void *one, const void *other) {
    return KL_ORDER(((const kelson_slot *)one)->slot, ((const kelson_slot *)other)->slot);
}
