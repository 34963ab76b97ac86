// An assertion that fails voids the turn, and tells file and line.
#include <kelson.h>

#undef assert
#ifdef NDEBUG
#define assert(truth) ((void)0)
#else
#define assert(truth) ((truth) ? (void)0 : kelson_panic("assertion failed: %s", #truth))
#endif
#define static_assert _Static_assert
