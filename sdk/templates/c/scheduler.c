#include <kelson.h>

// The kind's own fields, in addition to the task template (`run`, `resources` and so on).
typedef struct {
    uint32_t count;
} manifest;

static const kelson_field fields[] = {
    {KELSON_FIELD("count", manifest, count), .by_default = "1", .max = 1000, .is_count = true,
     .description = "Number of tasks to run."},
    {0},
};

// Called on every change that affects a workload.
static void tend(const kelson_work *work) {
    const manifest *spec = work->spec;
    kelson_keep_slots(work, (kelson_slots){.count = spec->count});
}

static const kelson_kind kinds[] = {
    {.name = "MyKind", .description = "Keeps some tasks running.", .fields = fields, .tend = tend},
    {0},
};

const kelson_framework kelson_this_framework = {
    .name = "my-framework",
    .version = "0.1.0",
    .kinds = kinds,
};
