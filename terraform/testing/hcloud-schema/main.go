// Serves the resource schemas in the file $HCLOUD_SCHEMA as a Terraform provider that cannot manage anything. This is
// enough for `terraform validate`, for tests with a mock provider, and for a fleet without regions on Hetzner, where the
// real provider is not available.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"

	tf "github.com/hashicorp/terraform-plugin-go/tfprotov6"
	"github.com/hashicorp/terraform-plugin-go/tfprotov6/tf6server"
	"github.com/hashicorp/terraform-plugin-go/tftypes"
)

// A field is an attribute, or a nested block if it has fields itself.
type field struct {
	Type                     string
	List, Required, ReadOnly bool
	Fields                   map[string]field
}

var types = map[string]tftypes.Type{
	"str":  tftypes.String,
	"int":  tftypes.Number,
	"bool": tftypes.Bool,
	"map":  tftypes.Map{ElementType: tftypes.String},
}

func block(fields map[string]field) *tf.SchemaBlock {
	result := &tf.SchemaBlock{}
	for name, f := range fields {
		if f.Fields != nil {
			nested := &tf.SchemaNestedBlock{TypeName: name, Block: block(f.Fields), Nesting: tf.SchemaNestedBlockNestingModeList}
			result.BlockTypes = append(result.BlockTypes, nested)
			continue
		}
		kind := types[f.Type]
		if f.List {
			kind = tftypes.Set{ElementType: kind}
		}
		result.Attributes = append(result.Attributes, &tf.SchemaAttribute{
			Name: name, Type: kind, Required: f.Required, Optional: !f.Required && !f.ReadOnly, Computed: f.ReadOnly,
		})
	}
	return result
}

// The embedded interface is nil, so every call that would need the real provider fails.
type provider struct {
	tf.ProviderServer
	resources map[string]map[string]field
}

func (p provider) GetProviderSchema(context.Context, *tf.GetProviderSchemaRequest) (*tf.GetProviderSchemaResponse, error) {
	schemas := map[string]*tf.Schema{}
	for name, fields := range p.resources {
		schemas[name] = &tf.Schema{Block: block(fields)}
	}
	return &tf.GetProviderSchemaResponse{Provider: schemas["hcloud_provider"], ResourceSchemas: schemas}, nil
}

func (provider) GetResourceIdentitySchemas(context.Context, *tf.GetResourceIdentitySchemasRequest) (*tf.GetResourceIdentitySchemasResponse, error) {
	return &tf.GetResourceIdentitySchemasResponse{}, nil
}

func (provider) ValidateProviderConfig(context.Context, *tf.ValidateProviderConfigRequest) (*tf.ValidateProviderConfigResponse, error) {
	return &tf.ValidateProviderConfigResponse{}, nil
}

func (provider) ValidateResourceConfig(context.Context, *tf.ValidateResourceConfigRequest) (*tf.ValidateResourceConfigResponse, error) {
	return &tf.ValidateResourceConfigResponse{}, nil
}

func (provider) ConfigureProvider(context.Context, *tf.ConfigureProviderRequest) (*tf.ConfigureProviderResponse, error) {
	return &tf.ConfigureProviderResponse{}, nil
}

func main() {
	var p provider
	text, err := os.ReadFile(os.Getenv("HCLOUD_SCHEMA"))
	if err == nil {
		err = json.Unmarshal(text, &p.resources)
	}
	if err == nil {
		err = tf6server.Serve("hetznercloud/hcloud", func() tf.ProviderServer { return p })
	}
	if err != nil {
		log.Fatal(err)
	}
}
