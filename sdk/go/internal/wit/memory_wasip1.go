package wit

import "unsafe"

// The collector may run at any allocation, also in the midst of cabi_realloc, while the host knows
// blocks by nothing but their addresses. It never moves what is on the heap, so it is enough to
// keep them there and reachable. runtime.Pinner would do so at many times the fuel.

// lent holds the blocks that the host has asked for, until Go values point to them.
var lent []unsafe.Pointer

// nothing is what empty lists point to: an address that is aligned, and valid to the collector.
var nothing uint64

// Pinner keeps what the host reads or writes during one call.
type Pinner struct {
	pinned []unsafe.Pointer
}

// Pin keeps a block until [Pinner.Unpin]. Being stored here makes it escape from the stack, which
// does move.
func (p *Pinner) Pin(block unsafe.Pointer) {
	p.pinned = append(p.pinned, block)
}

// Unpin ends a call.
func (p *Pinner) Unpin() {
	p.pinned = nil
	Unpin()
}

// Unpin lets go of the blocks that the host has asked for.
func Unpin() {
	clear(lent)
	lent = lent[:0]
}

// Allocate returns a block that is pinned. Nothing in the treaty is aligned to more than 8 bytes.
func Allocate(pinner *Pinner, size, _ uintptr) unsafe.Pointer {
	block := newBlock(size)
	pinner.Pin(block)
	return block
}

func newBlock(size uintptr) unsafe.Pointer {
	if size == 0 {
		return unsafe.Pointer(&nothing)
	}
	return unsafe.Pointer(unsafe.SliceData(make([]uint64, (size+7)/8)))
}

//go:wasmexport cabi_realloc
func realloc(old unsafe.Pointer, oldSize, _, size uint32) unsafe.Pointer {
	block := newBlock(uintptr(size))
	lent = append(lent, block)
	if oldSize > 0 {
		copy(unsafe.Slice((*byte)(block), size), unsafe.Slice((*byte)(old), oldSize))
	}
	return block
}
