module github.com/kelson/kelson/sdk/go

go 1.27
