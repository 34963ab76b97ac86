package kelson

// Links the functions that the component exports.
import _ "github.com/kelson/kelson/sdk/go/internal/generated/exports"
