#include <kelson.h>

// What a manifest says, beside `run`, `resources` and all else that any task may say.
typedef struct {
    uint32_t count;
} manifest;

static const kelson_field fields[] = {
    {KELSON_FIELD("count", manifest, count), .by_default = "1", .max = 1000, .is_count = true,
     .description = "How many tasks are to run."},
    {0},
};

// Called for one workload whenever something about it has changed.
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
