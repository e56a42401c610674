// The oldest Go driver, for ../drivers/tools/steps.
module psdb/tests/drivers/tools

go 1.24

require go.mongodb.org/mongo-driver v1.0.0

require (
	github.com/go-stack/stack v1.8.1 // indirect
	github.com/golang/snappy v1.0.0 // indirect
	github.com/xdg/scram v1.0.5 // indirect
	github.com/xdg/stringprep v1.0.3 // indirect
	golang.org/x/crypto v0.38.0 // indirect
	golang.org/x/sync v0.14.0 // indirect
	golang.org/x/text v0.25.0 // indirect
)
