"""The base class of the models in `events/`."""

from pydantic import BaseModel, ConfigDict, SerializerFunctionWrapHandler, model_serializer


class EventBody(BaseModel):
    """Writes fields under their names in the schema, such as `from` for `from_`, and leaves out each `None`."""

    model_config = ConfigDict(serialize_by_alias=True, validate_by_name=True, protected_namespaces=())

    @model_serializer(mode="wrap")
    def _without_nulls(self, serialize: SerializerFunctionWrapHandler) -> dict[str, object]:
        return {name: value for name, value in serialize(self).items() if value is not None}
