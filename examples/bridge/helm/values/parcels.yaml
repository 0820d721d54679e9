# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "parcels"
image:
  repository: bridge/parcels
nats:
  existingSecret: parcels-nats
database:
  existingSecret: parcels-app
sidecar:
  of: "parcels"
  migrate: [".venv/bin/python","bridge.py","migrate"]
  subscribers: |
    # Written by `meshctl sync` from the code of parcels. Do not edit it.
    protocol = 1

    [publishers]
    scans = ["parcels.parcel_scanned.v1"]

    [schemas]
    "parcels.parcel_scanned.v1" = '{"properties":{"depot":{"maxLength":40,"type":"string"},"parcel":{"maxLength":128,"type":"string"}},"required":["depot","parcel"],"type":"object"}'
provisioning:
  service: "parcels"
  contracts:
    catalogue: {"actions":[{"emits":["parcels.parcel_scanned"],"name":"scans"}],"facts":[{"outcome":["entry","end"],"revision":1,"type":"parcels.parcel_scanned.v1"}],"reactions":[],"service":"parcels"}
  bundle: |
    {
      "schemas/lock.json": "{\"parcels.parcel_scanned/v1/r1.schema.json\":\"4da75f29da6e21693d6084d6e23828c04c856cb7f35318a32fac80793a943132\",\"parcels.parcel_scanned/v1/samples/first.json\":\"f47253d3ca1d23cc6f3d77cf47db6b4e40eef4e5a98d4c245c5e5425db243a8f\"}",
      "schemas/parcels.parcel_scanned/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:parcels.parcel_scanned:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"A depot has scanned a parcel.\",\n  \"properties\": {\n    \"depot\": {\n      \"description\": \"The depot's code.\",\n      \"maxLength\": 40,\n      \"type\": \"string\"\n    },\n    \"parcel\": {\n      \"description\": \"The parcel's barcode.\",\n      \"maxLength\": 128,\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"depot\",\n    \"parcel\"\n  ],\n  \"title\": \"ParcelScanned\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"parcel\",\n    \"outcome\": [\n      \"entry\",\n      \"end\"\n    ],\n    \"publisher\": \"parcels\",\n    \"type\": \"parcels.parcel_scanned.v1\"\n  }\n}\n",
      "schemas/parcels.parcel_scanned/v1/samples/first.json": "{\n  \"depot\": \"example\",\n  \"parcel\": \"example\"\n}\n"
    }
