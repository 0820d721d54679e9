"""Goes through Oscar's own checkout as a guest's browser would: `customer.py SHOP_URL QUANTITY`."""

import re
import sys
from http.cookiejar import CookieJar
from urllib.parse import urlencode
from urllib.request import HTTPCookieProcessor, ProxyHandler, build_opener

shop, quantity = sys.argv[1:]
cookies = CookieJar()
browser = build_opener(HTTPCookieProcessor(cookies), ProxyHandler({}))


def submit(path: str, **fields: str) -> str:
    token = next(cookie.value for cookie in cookies if cookie.name == "csrftoken")
    with browser.open(shop + path, urlencode({**fields, "csrfmiddlewaretoken": token}).encode()) as response:
        return str(response.read().decode())


browser.open(f"{shop}/catalogue/atlas_1/").close()
submit("/basket/add/1/", quantity=quantity)
submit("/checkout/", username="ada@example.org", options="anonymous")
address = {"line1": "1 High Street", "line4": "London", "postcode": "N1 9GU", "country": "GB"}
submit("/checkout/shipping-address/", first_name="Ada", last_name="Example", **address)
confirmation = submit("/checkout/preview/", action="place_order")
number = re.search(r"Order (\d+)", confirmation)
print(number[1] if number else sys.exit("Oscar has not confirmed the order"))
