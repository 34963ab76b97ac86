// Below the SDK's path, so that suite.go may import its bindings, which are internal.
module github.com/kelson/kelson/sdk/go/probe

go 1.27

require github.com/kelson/kelson/sdk/go v0.0.0

// kelson framework build, test and certify lay it out.
replace github.com/kelson/kelson/sdk/go => ./.kelson/sdk

tool github.com/kelson/kelson/sdk/go/cmd/kelsonvet
