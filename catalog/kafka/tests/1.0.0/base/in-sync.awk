# Reads a Metadata response (version 1) as decimal bytes. Succeeds if the broker `id` is unfenced
# and, unless `caught_up` is 1, is an in-sync replica of every partition that is assigned to it.

function number(size,    value) {
    for (value = 0; size > 0; size--) value = value * 256 + bytes[++at]
    return value
}

function skip_string(    size) {
    size = number(2)
    if (size != 65535) at += size
}

function list_has_id(    left, found) {
    for (left = number(4); left > 0; left--) found += number(4) == id
    return found
}

{ for (field = 1; field <= NF; field++) bytes[++total] = $field }

END {
    at = 4 # correlation ID
    for (brokers = number(4); brokers > 0; brokers--) {
        unfenced += number(4) == id
        skip_string() # host
        at += 4 # port
        skip_string() # rack
    }
    at += 4 # controller ID
    for (topics = number(4); topics > 0; topics--) {
        at += 2 # error code
        skip_string() # name
        at += 1 # whether it is internal
        for (partitions = number(4); partitions > 0; partitions--) {
            at += 10 # error code, index and leader
            assigned = list_has_id()
            if (!list_has_id() && assigned) behind++
        }
    }
    if (at != total) print "the metadata response is incomplete"
    else if (!unfenced) print "the broker is fenced"
    else if (behind && !caught_up) print behind " partitions are not in sync"
    else exit 0
    exit 1
}
