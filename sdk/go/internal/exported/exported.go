// Package exported joins the exports of the component to the framework that it is made of.
package exported

import "github.com/kelson/kelson/sdk/go/internal/wit"

// Scheduler is what the component exports.
var Scheduler wit.Scheduler
