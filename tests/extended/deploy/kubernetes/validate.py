import functools, sys, yaml, kubernetes_validate
from kubernetes_validate import utils
# Otherwise, each object would parse the definitions of all kinds again.
utils.schema_contents = functools.cache(utils.schema_contents)
loader = getattr(yaml, 'CSafeLoader', yaml.SafeLoader)
objects = {repr(item): item for item in yaml.load_all(sys.stdin, loader) if item}.values()
assert len(objects) > 5, objects
for version in sys.argv[1:]:
    for item in objects:
        try:
            found = kubernetes_validate.validate(item, version, strict=True)
            assert found == version, found
        except Exception as error:
            print(version, item['kind'], item['metadata']['name'], getattr(error, 'message', repr(error)))
