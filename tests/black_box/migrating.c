// Keeps three seeds. With FORM 1 it counts them in tenths, and traps at a workload of 13 tasks.
#include <kelson.h>

typedef struct {
    uint32_t count;
} heap;

static const kelson_field fields[] = {{KELSON_FIELD("count", heap, count), .by_default = "0"}, {0}};
static const kelson_map heaps = {"heaps", fields};

static void migrate(const kelson_work *work, uint32_t from) {
    heap seeds;
    if (from == 0 && kelson_map_get(&heaps, work, "seeds", &seeds))
        kelson_map_set(&heaps, work, "seeds", &(heap){seeds.count * 10});
}

static void tend(const kelson_work *work) {
    if (FORM == 1 && ((const heap *)work->spec)->count == 13) kelson_panic("unlucky");
    heap seeds;
    if (!kelson_map_get(&heaps, work, "seeds", &seeds)) {
        seeds.count = 3;
        kelson_map_set(&heaps, work, "seeds", &seeds);
    }
    kelson_say(work, (kelson_status){.message = kelson_format("has %u seeds", seeds.count)});
}

static const kelson_kind kinds[] = {
    {.name = "MyKind", .fields = fields, .tend = tend, .kept_form = FORM, .migrate = migrate},
    {0},
};

const kelson_framework kelson_this_framework = {.name = "my-kind", .version = "1", .kinds = kinds};
